//! Aligned columns for the terminal.

use unicode_width::UnicodeWidthStr as _;

use crate::replace_control_chars;

/// Formats a table with a heading. Columns of numbers are aligned to the right, and control
/// characters in cells are replaced.
pub fn format_table(heading: &[&str], rows: &[Vec<String>]) -> String {
    let is_number = |text: &str| text == "-" || text.parse::<f64>().is_ok();

    let columns: Vec<(usize, bool)> = heading
        .iter()
        .enumerate()
        .map(|(column, name)| {
            let cells = || rows.iter().filter_map(|row| row.get(column));
            let width = cells()
                .map(|cell| replace_control_chars(cell).width())
                .max()
                .unwrap_or(0);
            let is_numeric = !rows.is_empty() && cells().all(|cell| is_number(cell));
            (width.max(name.width()), is_numeric)
        })
        .collect();

    let mut out = String::new();
    let heading = heading.iter().map(|name| (*name).to_owned()).collect();
    for row in std::iter::once(&heading).chain(rows) {
        let cells: Vec<String> = row
            .iter()
            .map(|cell| replace_control_chars(cell))
            .zip(&columns)
            .map(|(cell, (width, is_numeric))| {
                let padding = " ".repeat(width.saturating_sub(cell.width()));
                if *is_numeric {
                    padding + &cell
                } else {
                    cell + &padding
                }
            })
            .collect();
        out.push_str(cells.join("  ").trim_end());
        out.push('\n');
    }

    out
}

#[cfg(test)]
mod tests {
    use super::format_table;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [
            vec!["h:1".to_owned(), "7".to_owned()],
            vec!["host:8701".to_owned(), "1234567".to_owned()],
        ];
        assert_eq!(
            format_table(&["PEER", "LAG"], &rows),
            "PEER           LAG\nh:1              7\nhost:8701  1234567\n"
        );
    }

    #[test]
    fn chinese_characters_take_two_columns() {
        let rows = [["订单服务", "up"], ["pay", "down"]].map(|row| row.map(String::from).to_vec());
        assert_eq!(
            format_table(&["NAME", "STATE"], &rows),
            "NAME      STATE\n订单服务  up\npay       down\n"
        );
    }

    #[test]
    fn control_characters_in_cells_are_replaced() {
        let rows = [vec!["x\u{1b}[2J\nroot".to_owned()]];
        assert_eq!(
            format_table(&["WHAT"], &rows),
            "WHAT\nx\u{fffd}[2J\u{fffd}root\n"
        );
    }
}
