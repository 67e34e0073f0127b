//! Runs the steps of a scenario file and regenerates their transcripts.

use super::world::World;

/// Runs a scenario and returns its text with the actual transcripts in place of the expected ones.
pub fn play(text: &str) -> String {
    let mut world = World::default();
    let mut played: Vec<String> = Vec::new();
    let mut expected: Vec<&str> = Vec::new();
    let mut happened: Option<Vec<String>> = None;
    let mut commands = 0;
    // A blank line ends a step, so append one for the last step.
    for line in text.lines().chain([""]) {
        if line.is_empty() {
            let lines = happened.take().unwrap_or_else(|| world.take_transcript());
            close_step(&mut played, commands > 0, &expected, lines);
            (commands, expected) = (0, Vec::new());
            played.push(String::new());
        } else if line == "----" {
            happened = Some(world.take_transcript());
            expected.push(line);
        } else if happened.is_some() {
            expected.push(line);
        } else {
            played.push(line.to_owned());
            if !line.starts_with('#') {
                commands += 1;
                world.run_command(line);
            }
        }
    }
    played.pop();
    played.join("\n") + "\n"
}

/// Appends a step's transcript. A step without effects may omit the transcript, or use the line
/// `(nothing)` with an optional explanation.
fn close_step(played: &mut Vec<String>, is_step: bool, expected: &[&str], happened: Vec<String>) {
    if !is_step || (happened.is_empty() && expected.is_empty()) {
        return;
    }
    played.push("----".to_owned());
    if !happened.is_empty() {
        return played.extend(happened);
    }
    let reason = expected.iter().find(|line| line.starts_with("(nothing"));
    played.push(reason.unwrap_or(&"(nothing)").to_string());
}

/// Returns the lines around the first difference.
pub fn difference(expected: &str, happened: &str) -> String {
    let (expected, happened): (Vec<_>, Vec<_>) =
        (expected.lines().collect(), happened.lines().collect());
    let same = expected
        .iter()
        .zip(&happened)
        .take_while(|(a, b)| a == b)
        .count();
    let from = expected[..same]
        .iter()
        .rposition(|line| line.is_empty())
        .unwrap_or(0);
    let show = |lines: &[&str]| -> String {
        let until = lines.len().min(same + 25);
        lines[from.min(until)..until]
            .iter()
            .map(|line| format!("    {line}\n"))
            .collect()
    };
    format!(
        "  expected, from line {}:\n{}  actual:\n{}",
        from + 1,
        show(&expected),
        show(&happened)
    )
}
