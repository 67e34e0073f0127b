//! Runs the steps of a scenario file and regenerates their transcripts.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::world::World;

/// The result of running a scenario, which ends at the first violation or panic.
pub struct Run {
    /// The steps as they are in the scenario, and as they have happened.
    steps: Vec<(String, String)>,
    is_safe: bool,
}

impl Run {
    /// Runs the scenario `text`.
    pub fn new(text: &str) -> Self {
        let mut world = World::default();
        let mut steps = Vec::new();
        let mut is_safe = true;
        for step in text.trim_end().split("\n\n") {
            let (actual, is_step_safe) = run_step(&mut world, step);
            steps.push((format!("{step}\n"), actual));
            if !is_step_safe {
                is_safe = false;
                break;
            }
        }
        Self { steps, is_safe }
    }

    /// Returns the scenario with its actual transcripts, or `None` after a violation or a panic.
    pub fn updated_text(&self) -> Option<String> {
        self.is_safe.then(|| self.actual(self.steps.len()))
    }

    /// Returns the transcript up to the violation or panic, or else up to the first step that
    /// differs from the expected one. Returns `None` if the scenario has passed.
    pub fn failure(&self) -> Option<String> {
        if !self.is_safe {
            return Some(self.actual(self.steps.len()));
        }
        let differs = |(expected, actual): &(String, String)| expected != actual;
        let index = self.steps.iter().position(differs)?;
        let actual = self.actual(index + 1);
        let expected = &self.steps[index].0;
        Some(format!("{actual}\nMISMATCH: the last step should have been:\n\n{expected}"))
    }

    fn actual(&self, count: usize) -> String {
        let steps: Vec<&str> =
            self.steps[..count].iter().map(|(_, actual)| actual.as_str()).collect();
        steps.join("\n")
    }
}

/// Returns the step with its actual transcript, and whether it ended without a violation or panic.
fn run_step(world: &mut World, step: &str) -> (String, bool) {
    let mut lines = step.lines();
    let mut actual = Vec::new();
    let mut panic = None;
    for line in lines.by_ref().take_while(|line| *line != "----") {
        actual.push(line.to_owned());
        if !line.is_empty() && !line.starts_with('#') {
            panic = catch_unwind(AssertUnwindSafe(|| world.run_command(line))).err();
        }
        if panic.is_some() || !world.violations().is_empty() {
            break;
        }
    }
    let mut transcript = world.take_transcript();
    let violation = world.violations().first().map(ToString::to_string);
    if let Some(violation) = &violation {
        let end = transcript.iter().position(|line| line == violation);
        transcript.truncate(end.expect("the transcript should have each violation") + 1);
    } else if let Some(panic) = &panic {
        transcript.push(format!("PANIC: {}", panic_message(&**panic)));
    } else if transcript.is_empty() && step.contains("\n----") {
        // A step without effects may have the line `(nothing)`, with an optional explanation.
        let reason = lines.find(|line| line.starts_with("(nothing"));
        transcript.push(reason.unwrap_or("(nothing)").to_owned());
    }
    if !transcript.is_empty() {
        actual.push("----".to_owned());
        actual.extend(transcript);
    }
    let is_safe = violation.is_none() && panic.is_none();
    (actual.join("\n") + "\n", is_safe)
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    formatted.or(literal).unwrap_or_default()
}
