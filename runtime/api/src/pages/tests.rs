//! Tests that pagination skips no row, even if rows are added or removed between pages.

use anthill_contracts::codes;

use super::*;

/// A part of the numbers from 0 on, of which no others are read.
fn part(all: u64, from: Option<u64>, limit: Option<u32>) -> Result<Page<u64>, Problem> {
    let part = PageRange::from_query(&RowsQuery { from, limit })?;
    let Range { start, end } = part.positions();
    let Json(page) = part.page((start..end.min(all)).collect());
    Ok(page)
}

#[test]
fn a_list_is_walked_page_by_page() {
    let mut all = Vec::new();
    let mut from = None;
    loop {
        let page = part(10, from, Some(4)).expect("a page");
        all.extend(page.rows);
        let Some(next) = page.next else { break };
        from = Some(next.parse().expect("a number"));
    }
    assert_eq!(all, (0..10).collect::<Vec<_>>());
    let beyond = part(10, Some(u64::MAX), None).expect("an empty page");
    assert_eq!((beyond.rows, beyond.next), (Vec::new(), None));
}

#[test]
fn rows_per_page_are_limited() {
    let bound = u32::try_from(PAGE_ROWS_MAX).expect("it is small");
    let page = part(u64::from(bound) + 1, None, None).expect("a page");
    assert_eq!(
        (page.rows.len(), page.next),
        (PAGE_ROWS_MAX, Some(bound.to_string()))
    );
    let page = part(u64::from(bound), None, Some(bound)).expect("a page");
    assert_eq!((page.rows.len(), page.next), (PAGE_ROWS_MAX, None));
    for wrong in [0, bound + 1] {
        let Problem(error) = part(1, None, Some(wrong)).expect_err("no such length");
        assert_eq!(error.code, &codes::REQUEST_INVALID);
        assert!(error.message.contains("expected 1 to 1000"), "{error}");
    }
}

#[test]
fn concurrent_changes_skip_no_row() {
    let cut = |rows: &[&'static str], after: Option<&str>| {
        let after = after.map(str::to_owned);
        let query = ListQuery {
            after,
            limit: Some(2),
        };
        let told = paginate_by_key(rows.to_vec(), &query, |row| (*row).to_owned());
        told.expect("a part").0
    };
    let first = cut(&["d", "b", "a", "c"], None);
    assert_eq!((first.rows, first.next.as_deref()), (vec!["a", "b"], Some("b")));
    for (rows, rest) in [
        (["d", "c", "b"], ["c", "d"]),
        (["d", "c", "a"], ["c", "d"]),
        (["d", "c", "aa"], ["c", "d"]),
    ] {
        let last = cut(&rows, Some("b"));
        assert_eq!((last.rows, last.next), (rest.to_vec(), None), "{rows:?}");
    }
}
