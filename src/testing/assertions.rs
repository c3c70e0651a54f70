//! Assertions on text, which show both the text and the part when they fail.

use std::fmt::{Debug, Display};

/// Checks that `text` contains `part`.
#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// Checks that `text` does not contain `part`.
#[track_caller]
pub fn assert_lacks(text: &str, part: &str) {
    assert!(!text.contains(part), "{part:?} is in: {text}");
}

/// Checks that `result` is an error whose message contains `part`.
#[track_caller]
pub fn assert_fails(result: Result<impl Debug, impl Display>, part: &str) {
    assert_contains(&result.unwrap_err().to_string(), part);
}
