//! Bounds the lists that map times to log indexes or offsets, by merging their older marks.
//!
//! A mark stands for everything from its position up to the next mark, and has the time of the
//! newest of those items. A merged mark therefore never makes an item look older than it is. The
//! error is below 1/[`PRECISION`] of the age, and ten years of marks need about 2,500 elements.

use std::collections::VecDeque;

/// Number of marks that remain for each doubling of the age.
const PRECISION: u64 = 128;
/// A list is thinned whenever its length reaches a multiple of this number.
const THINNING_INTERVAL: usize = 64;

/// Merges old marks if that is due. `time_ms` selects the time of a mark, and `marks` must be in
/// time order.
pub(super) fn thin_marks<T: Copy>(
    marks: &mut VecDeque<T>,
    now_ms: u64,
    time_ms: fn(&mut T) -> &mut u64,
) {
    if !marks.len().is_multiple_of(THINNING_INTERVAL) {
        return;
    }

    let mut thinned = VecDeque::<T>::new();
    for mut mark in marks.drain(..) {
        let mark_ms = *time_ms(&mut mark);
        // Intervals of different widths are nested, so repeated merges do not add up their errors.
        let width_ms = 1 << (now_ms.saturating_sub(mark_ms) / PRECISION).max(1).ilog2();

        match thinned.back_mut().map(time_ms) {
            Some(previous_ms) if *previous_ms / width_ms == mark_ms / width_ms => {
                *previous_ms = mark_ms.max(*previous_ms);
            }
            _ => thinned.push_back(mark),
        }
    }
    *marks = thinned;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinning_bounds_the_mark_count_and_the_time_error() {
        const YEAR_MS: u64 = 365 * 86_400_000;

        for seed in diwan_sim_cluster::seed_range(0..3) {
            let mut random = diwan_sim_cluster::Random::new(seed);
            let mut times_ms = vec![1_800_000_000_000];
            let mut marks = VecDeque::new();
            for position in 0..20_000 {
                let now_ms = times_ms[position];
                marks.push_back((position, now_ms));
                thin_marks(&mut marks, now_ms, |(_, time_ms)| time_ms);
                times_ms.push(now_ms + 1 + random.below(YEAR_MS / 1_000));
            }

            let now_ms = times_ms.pop().unwrap();
            assert!(marks.len() < 1_500, "seed {seed}: {} marks", marks.len());
            for (position, time_ms) in times_ms.into_iter().enumerate() {
                let (_, mark_ms) =
                    marks[marks.partition_point(|(first, _)| *first <= position) - 1];
                let allowed_ms = time_ms..=time_ms + (now_ms - time_ms) / PRECISION;
                assert!(
                    allowed_ms.contains(&mark_ms),
                    "seed {seed}, mark {position}"
                );
            }
        }
    }
}
