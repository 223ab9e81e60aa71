//! An element's descendants can change whether it is visible.

use super::*;

#[test]
fn nav_containing_main_is_visible_at_any_depth() {
    let is_revealed = |innermost: LocalName| {
        let tree = DomSink::new();
        let add = |parent: DomNodeId, name: LocalName| {
            let node = tree.add(QualName::new(None, ns!(), name));
            tree.attach(parent, node);
            node
        };
        let menu = add(DOCUMENT, local_name!("nav"));
        tree.set_closed(menu);
        let above = (0..2_000).fold(menu, |above, _| add(above, local_name!("div")));
        add(above, innermost);
        find_content_navs(&tree.nodes.borrow())[menu as usize]
    };
    assert!(is_revealed(local_name!("main")) && !is_revealed(local_name!("ul")));
}
