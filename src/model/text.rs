//! Makes text from a cluster or a command fit to print, and stores values as text.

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
