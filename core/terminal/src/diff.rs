//! Line-by-line comparison of two documents.

use std::fmt::Write as _;

use similar::{Algorithm, DiffTag};

/// Returns the removed and the added lines, each with its line number.
pub fn line_diff(old: &str, new: &str) -> String {
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    // After the deadline the result is still correct, but it may not be minimal.
    let deadline = Some(std::time::Instant::now() + std::time::Duration::from_secs(2));

    let mut text = String::new();
    for change in similar::capture_diff_slices_deadline(Algorithm::Myers, &old, &new, deadline) {
        if change.tag() == DiffTag::Equal {
            continue;
        }
        for (sign, lines, range) in [
            ('-', &old, change.old_range()),
            ('+', &new, change.new_range()),
        ] {
            for index in range {
                let _ = writeln!(text, "{sign}{:>5} {}", index + 1, lines[index]);
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_differ_are_shown() {
        assert_eq!(
            line_diff("a\nb\nc", "a\nx\ny\nc"),
            "-    2 b\n+    2 x\n+    3 y\n"
        );
        assert_eq!(
            line_diff("a\nb\nc", "x\nb"),
            "-    1 a\n+    1 x\n-    3 c\n"
        );
        assert_eq!(line_diff("a", "a"), "");
        assert_eq!(line_diff("", "a\n"), "+    1 a\n");
    }
}
