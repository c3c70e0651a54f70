//! Chooses the journeys and steps of a run, and splits a suite into parts.

use std::cmp::Reverse;
use std::str::FromStr;

use super::journey::{Journey, Order, Step, Suite};

/// A journey, and the indexes of its steps that are to run.
pub struct Chosen<'a> {
    pub journey: &'a Journey,
    pub steps: Vec<usize>,
}

impl Chosen<'_> {
    pub fn steps(&self) -> impl DoubleEndedIterator<Item = &Step> {
        self.steps.iter().map(|at| &self.journey.steps[*at])
    }

    /// The last step that needs the machine to itself.
    pub fn last_alone(&self) -> Option<&Step> {
        self.steps().rfind(|step| step.is_alone)
    }

    /// The journey's share of a run's time, in seconds.
    pub fn cost(&self) -> u32 {
        self.journey.minutes * if self.last_alone().is_some() { 60 } else { 30 }
    }

    /// The seconds after the last step that runs alone, if all steps take equally long.
    fn tail(&self) -> usize {
        let tail = self.steps().rev().take_while(|step| !step.is_alone).count();
        self.cost() as usize * tail / self.journey.steps.len()
    }
}

/// Takes out the journey with the most to do after its last step that runs alone. The second lane can work meanwhile.
pub fn take_longest_tail<'a>(alone: &mut Vec<Chosen<'a>>) -> Option<Chosen<'a>> {
    let at = (0..alone.len()).max_by_key(|at| alone[*at].tail())?;
    Some(alone.remove(at))
}

/// Returns the steps of these suites that the words select, or all of them, and the steps that they build on. A word is a
/// journey's name, or else a part of steps' names.
pub fn choose<'a>(all: &'a [Journey], suites: &[Suite], words: &[String]) -> Vec<Chosen<'a>> {
    let of_journey = |journey: &'a Journey| {
        let is_named = |step: &Step| {
            let has = |word: &String| match all.iter().any(|it| it.name == word) {
                true => journey.name == word,
                false => step.name.contains(word.as_str()),
            };
            words.is_empty() || words.iter().any(has)
        };
        let is_wanted = |step: &Step| suites.contains(&step.suite) && is_named(step);
        let is_needed = |at: &usize| {
            let (step, later) = (&journey.steps[*at], &journey.steps[*at..]);
            let builds_on_it = |other: &Step| is_wanted(other) && other.suite >= step.suite;
            is_wanted(step)
                || (journey.order == Order::Sequential && later.iter().any(builds_on_it))
        };
        let steps: Vec<_> = (0..journey.steps.len()).filter(is_needed).collect();
        (!steps.is_empty() || is_wanted(&journey.fixture)).then_some(Chosen { journey, steps })
    };
    all.iter().filter_map(of_journey).collect()
}

/// One of several parts of a suite, such as `2/5`.
#[derive(Debug, Clone, Copy)]
pub struct Part {
    pub number: usize,
    pub of: usize,
}

impl FromStr for Part {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.split_once('/');
        match numbers.map(|(number, of)| (number.parse(), of.parse())) {
            Some((Ok(number), Ok(of))) if (1..=of).contains(&number) && of <= 100 => {
                Ok(Self { number, of })
            }
            _ => Err("expected a part such as 2/5, of at most 100"),
        }
    }
}

impl Part {
    /// Deals the journeys out, the longest first and each to the shortest part. Returns this part's, in their order.
    pub fn select(self, mut chosen: Vec<Chosen<'_>>) -> Vec<Chosen<'_>> {
        let mut by_cost: Vec<_> = chosen
            .iter()
            .map(|it| (Reverse(it.cost()), it.journey.name))
            .collect();
        by_cost.sort_unstable();
        let (mut costs, mut own) = (vec![0; self.of], Vec::new());
        for (Reverse(cost), name) in by_cost {
            let shortest = (0..self.of).min_by_key(|part| costs[*part]).unwrap_or(0);
            costs[shortest] += cost;
            own.extend((shortest + 1 == self.number).then_some(name));
        }
        chosen.retain(|it| own.contains(&it.journey.name));
        chosen
    }
}
