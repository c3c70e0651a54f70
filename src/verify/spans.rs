//! Sets of time intervals.

use std::time::Duration;

use crate::clock::Moment;

/// The time from the first moment up to the second.
pub(crate) type Span = (Moment, Moment);

/// The end of a span that never ends.
pub(crate) const NEVER: Moment = Moment(u64::MAX);

/// Sorted spans that neither touch nor are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Spans(Vec<Span>);

impl FromIterator<Span> for Spans {
    /// Returns the union.
    fn from_iter<I: IntoIterator<Item = Span>>(spans: I) -> Self {
        Self::union(spans.into_iter().collect())
    }
}

impl Spans {
    pub(crate) fn union(mut spans: Vec<Span>) -> Self {
        spans.retain(|(from, to)| from < to);
        spans.sort_unstable();
        spans.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        Self(spans)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Span> + '_ {
        self.0.iter().copied()
    }

    pub(crate) fn first(&self) -> Option<Span> {
        self.0.first().copied()
    }

    pub(crate) fn last(&self) -> Option<Span> {
        self.0.last().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, at: Moment) -> bool {
        let next = self.0.get(self.0.partition_point(|span| span.1 <= at));
        next.is_some_and(|span| span.0 <= at)
    }

    pub(crate) fn total(&self) -> Duration {
        self.iter().map(|(from, to)| to.since(from)).sum()
    }

    /// Returns the parts that lie within `span`.
    pub(crate) fn within(&self, (from, to): Span) -> Self {
        let first = self.0.partition_point(|span| span.1 <= from);
        let inside = self.0.iter().skip(first).take_while(|span| span.0 < to);
        let clipped = inside.map(|span| (span.0.max(from), span.1.min(to)));
        Self::union(clipped.collect())
    }

    /// Returns the parts of `span` that these spans do not cover.
    pub(crate) fn missing_in(&self, span: Span) -> Self {
        let (mut missing, mut from) = (Vec::new(), span.0);
        for covered in self.within(span).iter() {
            missing.push((from, covered.0));
            from = covered.1;
        }
        missing.push((from, span.1));
        Self::union(missing)
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        Self::union(self.iter().flat_map(|it| other.missing_in(it).0).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]

        #[test]
        fn spans_behave_like_sets_of_moments(
            a in prop::collection::vec((0..30_u64, 0..30_u64), 0..6),
            b in prop::collection::vec((0..30_u64, 0..30_u64), 0..6),
        ) {
            let spans = |pairs: &[(u64, u64)]| -> Spans {
                pairs.iter().map(|&(from, to)| (Moment(from), Moment(to))).collect()
            };
            let has = |pairs: &[(u64, u64)], at: u64| pairs.iter().any(|&(from, to)| (from..to).contains(&at));
            let expected: Vec<u64> = (0..30).filter(|&at| has(&a, at) && !has(&b, at)).collect();
            let found: Vec<u64> = spans(&a).without(&spans(&b)).iter().flat_map(|(from, to)| from.0..to.0).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
