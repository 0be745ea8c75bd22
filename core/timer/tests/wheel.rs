//! Property tests that compare the wheel with a sorted map.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;

use diwan_core_timer::Wheel;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    Insert(u64),
    Cancel(usize),
    Advance(u64),
    /// Advances to the tick that `Wheel::next_wakeup` returns.
    Next,
}

fn arbitrary_step() -> impl Strategy<Value = Step> {
    // Distances of every order of magnitude.
    let distance = || (0..40u32, any::<u64>()).prop_map(|(bits, value)| value & ((1 << bits) - 1));
    prop_oneof![
        4 => distance().prop_map(Step::Insert),
        2 => any::<usize>().prop_map(Step::Cancel),
        1 => distance().prop_map(Step::Advance),
        2 => Just(Step::Next),
    ]
}

proptest! {
    /// The wheel agrees with a sorted map of the pending timers, keyed by due time and number.
    #[test]
    fn each_timer_fires_once_when_it_is_due(start in any::<u32>(), steps in prop::collection::vec(arbitrary_step(), 1..200)) {
        let mut now = u64::from(start);
        let mut wheel = Wheel::new(now);
        let mut model = BTreeMap::new();
        let mut keys = Vec::new();

        // Only the steps that advance time reach the comparison below.
        for (number, step) in steps.into_iter().enumerate() {
            let target_time = match step {
                Step::Insert(distance) => {
                    keys.push((wheel.insert(now + distance, number), now + distance, number));
                    model.insert((now + distance, number), ());
                    continue;
                }
                Step::Cancel(key_index) if !keys.is_empty() => {
                    let (key, at, number) = keys[key_index % keys.len()];
                    let was_pending = model.remove(&(at, number)).is_some();
                    prop_assert_eq!(wheel.cancel(key), was_pending.then_some(number));
                    continue;
                }
                Step::Cancel(_) => continue,
                Step::Advance(distance) => now + distance,
                Step::Next => match wheel.next_wakeup() {
                    Some(next) => {
                        // The wheel may wake up early, but never late.
                        let earliest_due = model.first_key_value().unwrap().0.0;
                        prop_assert!(next <= earliest_due.max(now));
                        next
                    }
                    None => {
                        prop_assert!(model.is_empty());
                        continue;
                    }
                },
            };

            // Exactly the timers that are due by now fire.
            now = now.max(target_time);
            let mut due = Vec::new();
            wheel.advance(target_time, |number| due.push(number));
            let later = model.split_off(&(now + 1, 0));
            let mut expected: Vec<_> = model.keys().map(|&(_, number)| number).collect();
            model = later;
            due.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(due, expected);
            prop_assert_eq!(wheel.len(), model.len());
        }
    }
}

#[test]
fn values_fire_in_tick_order_across_all_levels() {
    let mut wheel = Wheel::new(5);
    for tick in [u64::MAX, 1 << 40, 70, 6, 64, 4097, 5] {
        wheel.insert(tick, tick);
    }
    let mut due = Vec::new();
    wheel.advance(u64::MAX, |tick| due.push(tick));
    assert_eq!(due, [5, 6, 64, 70, 4097, 1 << 40, u64::MAX]);
    assert!(wheel.is_empty() && wheel.next_wakeup().is_none());
}
