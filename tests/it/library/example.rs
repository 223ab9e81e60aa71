//! `examples/embedded`, killed after each payment.

use std::path::Path;

use anthill_kit::cli::Workplace;
use anthill_kit::wait::wait_for;

#[test]
fn example_pays_each_order_once_despite_kills() {
    let program = Path::new(env!("CARGO_BIN_EXE_anthill")).with_file_name("examples/embedded");
    let place = Workplace::new(program);
    for order in ["1001", "1002"] {
        let running = place.launch([""; 0]);
        wait_for(order, || {
            let bank = std::fs::read_to_string(place.path("payments.txt")).ok();
            bank.filter(|bank| bank.contains(order))
        });
        running.kill();
    }
    for _ in 0..2 {
        assert_eq!(place.run([""; 0]).ok(), "paid 3 orders\n");
    }
    assert_eq!(place.read("payments.txt"), "order 1001\norder 1002\norder 1003\n");
}
