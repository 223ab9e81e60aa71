//! Fuzz test: no page content makes the interpreter or the layout panic, or loses the text of another page.

use anthill_kit::mutation::mutated;

use super::super::file::{load, pages};
use super::*;

const PAGES: [&str; 5] = [
    "q 1 0 0 1 20 30 cm BT /F 10 Tf 12 TL 2 Tc 3 Tw 90 Tz 1 Ts 0 Tr 70 700 Td (One \\(a\\) \\225 noti-) Tj T* [(fi) -300 (ed) 40 <4142>] TJ \
     (next) ' 1 2 (last) \" 0 -14 TD 0 1 -1 0 300 300 Tm (turned) Tj ET Q % note\n",
    "BT /U 18 Tf 50 750 Td <000100020004> Tj <00050006> Tj /J 9 Tf 0 -20 Td <82A082A2> Tj /N 9 Tf <0007> Tj ET /Form Do",
    "50 600 200 40 re 150 600 m 150 640 l 50 620 m 250 620 l h S BT /F 10 Tf 55 625 Td (Item) Tj 100 0 Td (Price) Tj \
     -100 -20 Td (Tea) Tj 100 0 Td (3.50) Tj -100 -20 Td (Milk) Tj 100 0 Td (1.20) Tj ET 50 580 200 1 re f",
    "/Span <</ActualText (real) /MCID 3>> BDC BT /F 10 Tf 3 Tr 70 70 Td (shown) Tj ET EMC /Artifact BMC EMC \
     BI /W 2 /H 1 /BPC 8 /CS /G ID ab EI 1 g 1 1 1 rg /G#201 gs",
    SCAN,
];

#[test]
fn content() {
    let last = placed(&[(70, 400, "Sentinel")]);
    bolero::check!().for_each(|bytes: &[u8]| {
        let bytes =
            file(&[bytes, mutated(&PAGES, bytes).as_bytes(), last.as_bytes()].map(|page| stream("", page)));
        // The reader would catch a panic of the interpreter.
        let document = load(&bytes).expect("a sound file");
        let mut budget = ByteBudget::new(MIB);
        let mut interpreter = Interpreter::new(&document, &mut budget);
        for page in pages(&document).into_iter().flatten() {
            drop(interpreter.read_page(page));
        }
        assert!(read("a.pdf", &bytes).expect("a text").contains("Sentinel"));
    });
}
