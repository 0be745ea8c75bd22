//! Checks the links, the line length and the structure of the documentation.

use std::fs;
use std::path::{Path, PathBuf};

pub fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the files with an extension below a directory.
pub fn files_with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in directory.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            paths.extend(files_with_extension(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            paths.push(path);
        }
    }
    paths
}

fn documentation_pages() -> Vec<PathBuf> {
    let top = [
        "README",
        "README.zh-CN",
        "ARCHITECTURE",
        "CONTRIBUTING",
        "CHANGELOG",
    ];
    let mut pages = files_with_extension(&repository_root().join("docs"), "md");
    pages.extend(top.map(|name| repository_root().join(format!("{name}.md"))));
    pages
}

/// Returns the prose or the code blocks of a page.
fn read_prose_or_code(page: &Path, is_code: bool) -> String {
    let text = fs::read_to_string(page).unwrap();
    text.split("```").skip(is_code.into()).step_by(2).collect()
}

/// Returns the anchor that GitHub gives a heading.
fn heading_anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let is_kept = |char: &char| char.is_alphanumeric() || matches!(char, '-' | '_');
    heading.replace(' ', "-").chars().filter(is_kept).collect()
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for page in documentation_pages() {
        let text = read_prose_or_code(&page, false);
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|link_start| Some(link_start.split_once(')')?.0));

        for link in links.filter(|link| !link.starts_with("http")) {
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };

            let has_heading = || {
                let is_wanted =
                    |line: &str| line.starts_with('#') && heading_anchor(line) == wanted;
                read_prose_or_code(&target, false).lines().any(is_wanted)
            };
            if !target.exists() || !wanted.is_empty() && !has_heading() {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }

    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn prose_lines_have_at_most_120_columns() {
    for page in documentation_pages() {
        for line in read_prose_or_code(&page, false)
            .lines()
            .filter(|text_line| !text_line.starts_with('|'))
        {
            assert!(line.chars().count() <= 120, "{}: {line}", page.display());
        }
    }
}

#[test]
fn all_guides_have_the_same_sections() {
    let guides =
        "config registry mq job tx saga guard trace mesh db sharding rpc boot raft metrics";
    for guide in guides.split(' ') {
        let page = repository_root().join(format!("docs/guides/{guide}.md"));
        let text = read_prose_or_code(&page, false);
        let sections = text.lines().filter_map(|line| line.strip_prefix("## "));
        assert_eq!(
            Vec::from_iter(sections).join(", "),
            "Quick start, Everyday tasks, Guarantees, Further reading",
            "{guide}"
        );
    }
}

/// Exact limits, formats and differences belong in `docs/reference`.
#[test]
fn guides_are_short() {
    for directory in ["getting-started", "guides", "operations"] {
        for page in files_with_extension(&repository_root().join("docs").join(directory), "md") {
            let words = fs::read_to_string(&page)
                .unwrap()
                .split_whitespace()
                .count();
            // Readers look up one alert in this page.
            let is_lookup_page = page.ends_with("troubleshooting.md");
            assert!(
                words <= 1_600 || is_lookup_page,
                "{}: {words} words",
                page.display()
            );
        }
    }
}

/// Other tests run the commands of the English pages.
#[test]
fn chinese_pages_have_the_same_code_and_outline() {
    let outline = |page: &Path| {
        let text = read_prose_or_code(page, false);
        let headings = text.lines().filter(|line| line.starts_with('#'));
        let levels = Vec::from_iter(headings.map(|heading| heading.find(' ')));
        let table_rows = text.lines().filter(|line| line.starts_with('|')).count();
        (levels, table_rows)
    };

    let mut count = 0;
    for chinese in files_with_extension(&repository_root().join("docs"), "md") {
        let Some(stem) = chinese.to_str().unwrap().strip_suffix(".zh-CN.md") else {
            continue;
        };
        let english = PathBuf::from(format!("{stem}.md"));

        let code = |page| read_prose_or_code(page, true);
        assert_eq!(code(&chinese), code(&english), "{stem}");
        assert_eq!(outline(&chinese), outline(&english), "{stem}");
        count += 1;
    }
    assert!(count > 0);
}
