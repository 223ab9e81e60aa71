//! Tests of detecting file descriptor exhaustion in nested errors, and of redacting and serializing user errors.

use std::{fmt, io};

use super::{UserError, is_out_of_descriptors};
use crate::codes::{self, Code};

#[derive(Debug)]
struct Walking(io::Error);

impl fmt::Display for Walking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "failed to walk: {}", self.0)
    }
}

impl std::error::Error for Walking {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

/// A walk wraps the operating system's error, and its code is lost to whoever asks the outer one.
#[test]
fn descriptor_exhaustion_is_found_in_nested_errors() {
    let check = |code: i32, expected: bool| {
        let bare = io::Error::from_raw_os_error(code);
        assert_eq!(is_out_of_descriptors(&bare), expected, "{code}");
        let wrapped = io::Error::other(Walking(io::Error::from_raw_os_error(code)));
        assert_eq!(wrapped.raw_os_error(), None);
        assert_eq!(is_out_of_descriptors(&wrapped), expected, "{code}, wrapped");
    };
    check(24, true);
    check(23, true);
    check(13, false);
    assert!(!is_out_of_descriptors(&io::Error::other("words alone")));
}

#[test]
fn callers_see_only_the_title_of_host_errors() {
    let check = |code: &'static Code, expected: &str| {
        let problem = UserError::new(code, "`/srv/anthill` is broken").for_callers();
        assert_eq!((problem.code, problem.message.as_str()), (code, expected));
    };
    check(&codes::DISK_FULL, codes::DISK_FULL.title);
    check(&codes::DATA_CORRUPT, codes::DATA_CORRUPT.title);
    check(&codes::REQUEST_INVALID, "`/srv/anthill` is broken");
}

#[test]
fn errors_round_trip_and_unknown_codes_become_text() {
    let check = |json: &str, code: &str, message: &str| {
        let read: UserError = serde_json::from_str(json).expect("it is an error");
        assert_eq!((read.code.id, read.message.as_str()), (code, message));
    };
    let known = UserError::new(&codes::JOB_ENDED, "it is over");
    let written = serde_json::to_string(&known).expect("it is JSON");
    check(&written, "AH0403", "it is over");
    check(
        r#"{"code": "AH9999", "message": "no idea"}"#,
        "AH0706",
        "AH9999: no idea",
    );
}
