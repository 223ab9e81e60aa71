//! An element's descendants can change whether it is visible.

use super::*;

#[test]
fn a_menu_that_holds_the_page_is_seen_however_deep_that_stands() {
    let is_revealed = |innermost: LocalName| {
        let tree = Tree::new();
        let add = |parent: Node, name: LocalName| {
            let node = tree.add(QualName::new(None, ns!(), name));
            tree.put(parent, node);
            node
        };
        let menu = add(DOCUMENT, local_name!("nav"));
        tree.set_closed(menu);
        let above = (0..2_000).fold(menu, |above, _| add(above, local_name!("div")));
        add(above, innermost);
        revealed(&tree.nodes.borrow())[menu as usize]
    };
    assert!(is_revealed(local_name!("main")) && !is_revealed(local_name!("ul")));
}
