//! Distinguishes sustained produce back pressure from the short waits that every burst causes.

use std::collections::VecDeque;

/// The number of samples in the sliding window.
const WINDOW_SAMPLES: usize = 10;
/// Back pressure is sustained if producers waited in at least this many samples of the window.
const WAITING_SAMPLES_MIN: usize = 8;
/// A sample counts as showing back pressure only if produce requests waited for at least this many seconds in total
/// since the previous sample.
const WAITED_MIN_S: f64 = 0.2;

/// Tracks in which of the latest samples produce requests had to wait.
#[derive(Default)]
pub(super) struct BackPressure {
    waited_total_s: f64,
    window: VecDeque<bool>,
}

impl BackPressure {
    /// Records one sample, and returns whether back pressure is sustained. `waited_total_s` is the total time that
    /// produce requests have waited since the node started.
    pub(super) fn sample(&mut self, waited_total_s: f64) -> bool {
        let waited_s = waited_total_s - self.waited_total_s;
        self.waited_total_s = waited_total_s;
        if self.window.len() == WINDOW_SAMPLES {
            self.window.pop_front();
        }
        self.window.push_back(waited_s >= WAITED_MIN_S);
        self.window.iter().filter(|&&waited| waited).count() >= WAITING_SAMPLES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sustained(waits_s: &[f64]) -> bool {
        let (mut pressure, mut total_s) = (BackPressure::default(), 0.0);
        let states = waits_s.iter().map(|waited_s| {
            total_s += waited_s;
            pressure.sample(total_s)
        });
        states.fold(false, |_, state| state)
    }

    #[test]
    fn only_lasting_waits_are_reported() {
        assert!(sustained(&[1.0; 8]));
        assert!(!sustained(&[0.0, 60.0, 60.0, 0.0]), "a burst");
        assert!(!sustained(&[0.01; 30]), "short waits");
        assert!(!sustained(&[[1.0; 10], [0.0; 10]].concat()), "it is over");
    }
}
