//! Checks the links, the line length and the structure of the documentation.

use std::fs;
use std::path::{Path, PathBuf};

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the files with an extension below a directory.
pub fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in directory.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

fn pages() -> Vec<PathBuf> {
    let top = [
        "README",
        "README.zh-CN",
        "ARCHITECTURE",
        "CONTRIBUTING",
        "CHANGELOG",
    ];
    let mut pages = files(&root().join("docs"), "md");
    pages.extend(top.map(|name| root().join(format!("{name}.md"))));
    pages
}

/// Returns the prose or the code blocks of a page.
fn parts(page: &Path, is_code: bool) -> String {
    let text = fs::read_to_string(page).unwrap();
    text.split("```").skip(is_code.into()).step_by(2).collect()
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let is_kept = |char: &char| char.is_alphanumeric() || matches!(char, '-' | '_');
    heading.replace(' ', "-").chars().filter(is_kept).collect()
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = parts(&page, false);
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|it| Some(it.split_once(')')?.0));
        for link in links.filter(|link| !link.starts_with("http")) {
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };
            let has_heading = || {
                let is_wanted = |line: &str| line.starts_with('#') && anchor(line) == wanted;
                parts(&target, false).lines().any(is_wanted)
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
    for page in pages() {
        for line in parts(&page, false)
            .lines()
            .filter(|it| !it.starts_with('|'))
        {
            assert!(line.chars().count() <= 120, "{}: {line}", page.display());
        }
    }
}

#[test]
fn all_guides_have_the_same_sections() {
    let guides = "config registry mq scheduler tx saga guard trace mesh db sharding rpc boot raft";
    for guide in guides.split(' ') {
        let text = parts(&root().join(format!("docs/{guide}.md")), false);
        let sections = text.lines().filter_map(|line| line.strip_prefix("## "));
        let sections = Vec::from_iter(sections.map(|it| it.split(" from ").next().unwrap()));
        assert_eq!(
            sections.join(", "),
            "What it replaces, Quick start, Everyday tasks, Guarantees, Differences, Settings, Limits",
            "{guide}"
        );
    }
}

/// `interop/check-tutorial` runs the commands of the English page.
#[test]
fn the_chinese_tutorial_has_the_same_commands() {
    let blocks = |name| parts(&root().join("docs").join(name), true);
    assert_eq!(blocks("tutorial.zh-CN.md"), blocks("tutorial.md"));
}
