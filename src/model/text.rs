//! Decodes files, makes text from a cluster or a command fit to print, and stores values as text.

use crate::file::read_document;

/// Bytes that are no text. Its messages quote none of them, because they may be a secret.
#[derive(derive_more::Debug, thiserror::Error)]
#[debug("NotText")]
#[error("it is not UTF-8")]
pub struct NotText {
    /// The text, with U+FFFD for each invalid sequence.
    pub readable: String,
    /// The offset of the first U+FFFD in it.
    pub offset: usize,
}

impl From<NotText> for std::io::Error {
    fn from(error: NotText) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Decodes a file as editors save it: as UTF-8, or as its byte order mark says. The mark is no part of the text.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    match has_errors {
        false => Ok(text.into_owned()),
        true => Err(NotText {
            offset: text.find(char::REPLACEMENT_CHARACTER).unwrap_or_default(),
            readable: text.into_owned(),
        }),
    }
}

/// Like [`decode`], with U+FFFD for each invalid sequence.
pub fn decode_lossy(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// Reads a text file that a user may have edited. See [`decode`].
pub fn read_to_string(path: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    Ok(decode(&read_document(path)?)?)
}

/// Returns `text` as one line of at most `max_chars` characters that a terminal only displays. Line breaks and tabs
/// become spaces. Other control characters, bidirectional controls and invisible characters become escapes such as
/// `\u{1b}`. Text that was cut ends with `…`. Applying it twice changes nothing more.
///
/// The result still needs escaping for HTML, XML and Markdown.
pub fn printable(text: &str, max_chars: usize) -> String {
    let mut chars = text.trim().chars().flat_map(|character| {
        let (plain, escaped) = match character {
            '\n' | '\r' | '\t' => (Some(' '), None),
            _ if is_hidden(character) => (None, Some(character.escape_unicode())),
            _ => (Some(character), None),
        };
        plain.into_iter().chain(escaped.into_iter().flatten())
    });
    let mut line: String = chars.by_ref().take(max_chars).collect();
    if chars.next().is_some() && line.pop().is_some() {
        line.push('…');
    }
    line
}

/// Whether a character controls the terminal, reorders or breaks text, is invisible, or is not allowed in XML.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{fffe}'
                | '\u{ffff}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

/// The last 20 lines of a program's output: enough to hold its complaint, and short enough to read.
pub fn last_lines(output: &[u8]) -> String {
    const LINES: usize = 20;
    let text = String::from_utf8_lossy(output);
    let lines: Vec<&str> = text.trim_end().lines().collect();
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

/// Implements serde's traits for a type that is written with `Display`, and read with `$parse`.
macro_rules! serde_with_parser {
    ($type:ident, $parse:expr) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let parse: fn(&str) -> Result<Self, String> = $parse;
                parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
            }
        }
    };
}
pub(crate) use serde_with_parser;

/// Implements the conversions from and to `String` with a type's `FromStr` and `Display`.
#[macro_export]
macro_rules! string_conversions {
    ($($type:ident),+) => {$(
        impl TryFrom<String> for $type {
            type Error = <Self as std::str::FromStr>::Err;
            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(value: $type) -> Self {
                value.to_string()
            }
        }
    )+};
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_file_from_windows_has_the_same_text() {
        let text = "name: größe\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [text.as_bytes(), marked.as_bytes(), &utf16] {
            assert_eq!(decode(bytes).unwrap(), text);
        }
        assert_eq!(decode(b"caf\xe9 \xe9").unwrap_err().offset, 3);
    }

    #[test]
    fn control_characters_are_shown_and_long_text_is_cut() {
        assert_eq!(printable("shop/größe <b>", 20), "shop/größe <b>");
        assert_eq!(printable("a\nb\u{1b}[2J\n", 20), "a b\\u{1b}[2J");
        assert_eq!(printable("a\u{202e}b\u{9b}", 20), "a\\u{202e}b\\u{9b}");
        assert_eq!(printable("abcde", 5), "abcde");
        assert_eq!(printable("abcdef", 5), "abcd…");
        assert_eq!(printable("abcdef", 0), "");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 200, ..regent_testing::seeded(1) })]

        #[test]
        fn any_text_becomes_one_short_line(text in any::<Vec<char>>(), max in 0..80_usize) {
            let line = printable(&String::from_iter(text), max);
            prop_assert!(line.chars().count() <= max);
            prop_assert!(!line.contains(is_hidden));
            prop_assert_eq!(&printable(&line, max), &line);
        }
    }
}
