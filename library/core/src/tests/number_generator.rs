use crate::NumberGenerator;

#[test]
fn highest_prefix_wraps_around_and_skips_zero() {
    let mut numbers = NumberGenerator::new(u32::MAX);
    let rejected = numbers.take();
    numbers.change_prefix(rejected);
    assert!(!numbers.has_same_prefix(rejected));
    assert_eq!([numbers.take(), numbers.take()], [1, 2]);
}
