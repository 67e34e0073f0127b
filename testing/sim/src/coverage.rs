//! Coverage counters, which show that the injected faults actually trigger the intended edge cases.

/// The number of times each coverage point was reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    counts: Vec<(&'static str, u64)>,
}

impl Coverage {
    /// Creates a counter for each name, starting at zero.
    pub(crate) fn with_points(names: impl IntoIterator<Item = &'static str>) -> Self {
        Self { counts: names.into_iter().map(|name| (name, 0)).collect() }
    }

    pub(crate) fn count(&mut self, name: &'static str, increment: u64) {
        let known = self.counts.iter_mut().find(|(known, _)| *known == name);
        match known {
            Some((_, count)) => *count += increment,
            None => self.counts.push((name, increment)),
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in other.counts() {
            self.count(name, count);
        }
    }

    /// Returns the name and count of each coverage point.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.counts.iter().copied()
    }

    /// Returns the first coverage point that was never reached, if any.
    pub fn first_missed(&self) -> Option<&'static str> {
        let mut counts = self.counts();
        counts.find(|(_, count)| *count == 0).map(|(name, _)| name)
    }
}
