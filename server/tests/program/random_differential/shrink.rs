//! Shrinks failing scenarios.

/// Removes as many steps as possible while `fails` still returns `true`. It first tries to remove
/// long runs of steps, and finally single steps.
pub fn shrink<T: Clone>(mut scenario: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut length = scenario.len().div_ceil(2);
    loop {
        let mut from = 0;
        while from < scenario.len() {
            let to = (from + length).min(scenario.len());
            let without = [&scenario[..from], &scenario[to..]].concat();
            if fails(&without) { scenario = without } else { from = to }
        }
        if length <= 1 {
            return scenario;
        }
        length = length.div_ceil(2);
    }
}

/// Simplifies each step as far as possible while `fails` still returns `true`. `simpler` returns
/// the simplified variants of a step to try.
pub fn simplify<T: Clone>(
    mut scenario: Vec<T>,
    simpler: impl Fn(&T) -> Vec<T>,
    mut fails: impl FnMut(&[T]) -> bool,
) -> Vec<T> {
    for index in 0..scenario.len() {
        while let Some(simpler) = simpler(&scenario[index]).into_iter().find_map(|item| {
            let mut scenario = scenario.clone();
            scenario[index] = item;
            fails(&scenario).then_some(scenario)
        }) {
            scenario = simpler;
        }
    }
    scenario
}

#[test]
fn shrinking_keeps_only_required_steps() {
    let fails = |scenario: &[i32]| [17, 18, 60].iter().all(|step| scenario.contains(step));
    assert_eq!(shrink((0..100).collect(), fails), [17, 18, 60]);
    assert!(shrink(vec![1, 2, 3], |_| true).is_empty());
}

#[test]
fn steps_are_simplified_while_failure_persists() {
    let simpler = |item: &i32| (*item > 0).then(|| item - 1).into_iter().collect();
    let fails = |scenario: &[i32]| scenario[0] >= 3 && scenario[1] >= 5;
    assert_eq!(simplify(vec![9, 9, 9], simpler, fails), [3, 5, 0]);
}
