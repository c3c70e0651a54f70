//! Draws register calls that are not linearizable: a row for each client, and a bar for each call.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::clock::Moment;
use crate::history::{Answer, Call};

/// The left edge of the bars; client names are to its left.
const LEFT: usize = 70;
/// The distance between two consecutive moments.
const STEP: usize = 26;
/// The height of a client's row.
const ROW: usize = 24;

/// Draws the calls, numbered in the given order. Only the order of starts and ends matters, so they are evenly spaced.
/// The unexplained call, whose response came last, is marked.
pub(super) fn draw(calls: &[Call]) -> String {
    let open = |call: &Call| matches!(call.answer, Answer::Indeterminate(_));
    let clients: BTreeSet<u32> = calls.iter().map(|call| call.client).collect();
    let answered = || calls.iter().filter(|call| !open(call));
    let ends = answered().map(|call| call.end);
    let moments: BTreeSet<Moment> = calls.iter().map(|call| call.start).chain(ends).collect();
    let last = answered().map(|call| call.end).max();
    let x = |moment: Moment| LEFT + STEP * moments.range(..moment).count();
    let (wide, high) = (LEFT + STEP * moments.len(), ROW * clients.len());
    let mut text = format!(
        "<svg style=\"width:{wide}px;min-width:0\" viewBox=\"0 0 {wide} {high}\" role=\"img\">\n"
    );
    for (row, client) in clients.iter().enumerate() {
        let y = row * ROW;
        let _ = writeln!(
            text,
            "<text class=\"t e\" x=\"{}\" y=\"{}\">client {client}</text>",
            LEFT - 8,
            y + 15
        );
        let own = calls
            .iter()
            .enumerate()
            .filter(|(_, call)| call.client == *client);
        for (place, call) in own {
            // An indeterminate call may take effect at any later time, or never.
            let (class, end) = match open(call) {
                true => ("doubt", wide),
                false if Some(call.end) == last => ("down", x(call.end)),
                false => ("good", x(call.end)),
            };
            let from = x(call.start);
            let _ = writeln!(
                text,
                "<rect class=\"{class}\" x=\"{from}\" y=\"{}\" width=\"{}\" height=\"{}\"/>\
                 <text class=\"t\" x=\"{}\" y=\"{}\">{}</text>",
                y + 2,
                end - from,
                ROW - 4,
                from + 4,
                y + 15,
                place + 1
            );
        }
    }
    text.push_str("</svg>\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Ask;

    /// A stale read: clients 0 and 1 get their responses in turn, and client 2 gets none.
    #[test]
    fn the_answer_that_came_last_is_marked() {
        let call = |client, start, end, ask, answer| Call {
            register: "r-0".to_owned(),
            client,
            start: Moment(start),
            end: Moment(end),
            ask,
            answer,
        };
        let calls = [
            call(0, 10, 20, Ask::Write(2), Answer::Done),
            call(
                2,
                15,
                90,
                Ask::Delete,
                Answer::Indeterminate("timeout".to_owned()),
            ),
            call(1, 30, 40, Ask::Read, Answer::Holds(1)),
        ];
        let text = draw(&calls);
        for drawn in [
            "<rect class=\"good\" x=\"70\" y=\"2\" width=\"52\"",
            "<rect class=\"down\" x=\"148\" y=\"26\" width=\"26\"",
            "<rect class=\"doubt\" x=\"96\" y=\"50\" width=\"104\"",
        ] {
            assert!(text.contains(drawn), "{drawn} in {text}");
        }
    }
}
