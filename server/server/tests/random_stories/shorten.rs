//! Shrinks failing scenarios.

/// Removes as many steps as possible while `fails` still holds, starting with large chunks and
/// ending with single steps.
pub fn shorten<T: Clone>(story: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut story = story;
    let mut length = story.len().div_ceil(2);
    loop {
        let mut from = 0;
        while from < story.len() {
            let to = (from + length).min(story.len());
            let without = [&story[..from], &story[to..]].concat();
            if fails(&without) {
story = without
} else {
from = to
}
        }
        if length <= 1 {
            return story;
        }
        length = length.div_ceil(2);
    }
}

/// Simplifies each step as far as possible while `fails` still holds. `simpler` returns the
/// candidates for a step.
pub fn simplify<T: Clone>(
    mut story: Vec<T>,
    simpler: impl Fn(&T) -> Vec<T>,
    mut fails: impl FnMut(&[T]) -> bool,
) -> Vec<T> {
    for place in 0..story.len() {
        while let Some(simpler) = simpler(&story[place]).into_iter().find_map(|item| {
            let mut story = story.clone();
            story[place] = item;
            fails(&story).then_some(story)
        }) {
            story = simpler;
        }
    }
    story
}

#[test]
fn shrinking_keeps_only_required_steps() {
    let needs = |story: &[i32]| [17, 18, 60].iter().all(|step| story.contains(step));
    assert_eq!(shorten((0..100).collect(), needs), [17, 18, 60]);
    assert!(shorten(vec![1, 2, 3], |_| true).is_empty());
}

#[test]
fn steps_are_simplified_while_failure_persists() {
    let simpler = |item: &i32| (*item > 0).then(|| item - 1).into_iter().collect();
    let needs = |story: &[i32]| story[0] >= 3 && story[1] >= 5;
    assert_eq!(simplify(vec![9, 9, 9], simpler, needs), [3, 5, 0]);
}
