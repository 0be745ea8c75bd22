//! `diwan new`: creates the project of an RPC service.

mod remote;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

#[derive(Args)]
pub(super) struct New {
    /// Name of the service, and of its directory: lower-case letters, digits and -
    #[arg(value_parser = parse_name)]
    name: String,
    /// Create a Dubbo service instead of a SOFARPC service
    #[arg(long)]
    dubbo: bool,
    /// Depend by path on this directory of the Diwan SDK, or on a source checkout
    #[arg(long, value_name = "DIR")]
    diwan: Option<PathBuf>,
    /// Depend on the commit of this binary in this git repository, such as a mirror
    #[arg(long, value_name = "URL", value_parser = parse_git_url, conflicts_with = "diwan")]
    git: Option<String>,
}

/// The repository that has the commit of this binary, or an empty string if none is known.
const GIT_URL: &str = env!("DIWAN_GIT_URL");
const GIT_COMMIT: &str = env!("DIWAN_GIT_COMMIT");

/// The path and content of each template file.
const FILES: [(&str, &str); 7] = [
    (
        "Cargo.toml",
        include_str!("../../../template/manifest.toml"),
    ),
    (
        "settings.toml",
        include_str!("../../../template/settings.toml"),
    ),
    ("src/lib.rs", include_str!("../../../template/src/lib.rs")),
    ("src/main.rs", include_str!("../../../template/src/main.rs")),
    (
        "examples/call.rs",
        include_str!("../../../template/examples/call.rs"),
    ),
    (
        "tests/hello.rs",
        include_str!("../../../template/tests/hello.rs"),
    ),
    (".gitignore", include_str!("../../../template/gitignore")),
];

/// The files that a Dubbo project has instead.
const DUBBO_FILES: [(&str, &str); 2] = [
    (
        "settings.toml",
        include_str!("../../../template/dubbo/settings.toml"),
    ),
    (
        "src/main.rs",
        include_str!("../../../template/dubbo/main.rs"),
    ),
];
/// The changes that a Dubbo project makes to the other files and to the instructions.
const DUBBO_CHANGES: [(&str, &str); 5] = [
    (
        "DIWAN_SOURCE }",
        r#"DIWAN_SOURCE, features = ["dubbo", "nacos", "triple"] }"#,
    ),
    (r#"version = "1.0")]"#, r#"version = "0.0.0")]"#),
    (
        "SOFARPC clients in\n/// other languages can also call it.",
        "Dubbo consumers can\n/// also call it. The version 0.0.0 stands for none, which is Dubbo's default.",
    ),
    ("bolt://127.0.0.1:12200", "dubbo://127.0.0.1:20880"),
    ("Hello:1.0", "Hello"),
];

/// Names that Cargo reserves, or that would shadow a dependency.
const RESERVED: [&str; 14] = [
    "diwan",
    "serde",
    "std",
    "core",
    "alloc",
    "test",
    "self",
    "super",
    "crate",
    "main",
    "build",
    "deps",
    "examples",
    "incremental",
];
/// Rust's keywords, which cannot be the name of a library.
const KEYWORDS: [&str; 48] = [
    "abstract", "as", "async", "await", "become", "box", "break", "const", "continue", "do", "dyn",
    "else", "enum", "extern", "false", "final", "fn", "for", "gen", "if", "impl", "in", "let",
    "loop", "macro", "match", "mod", "move", "mut", "override", "priv", "pub", "ref", "return",
    "static", "struct", "trait", "true", "try", "type", "typeof", "unsafe", "unsized", "use",
    "virtual", "where", "while", "yield",
];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum NameError {
    #[error("expected a lower-case letter, followed by up to 49 lower-case letters, digits and -")]
    Malformed,
    #[error("this name is reserved and cannot be used for a crate")]
    Reserved,
}

#[derive(Debug, thiserror::Error)]
enum ProjectError {
    #[error(
        "the Diwan SDK was not found in {}. Use --diwan DIR to name the share/diwan/sdk directory \
         of a release, or a source checkout",
        .searched.join(" or ")
    )]
    SdkNotFound { searched: Vec<String> },
    #[error("--git needs the commit of this binary, which was not built in a git checkout")]
    UnknownCommit,
    #[error("{}: {error}", .path.display())]
    Write { path: PathBuf, error: io::Error },
}

fn parse_name(text: &str) -> Result<String, NameError> {
    let plain = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || char == '-';
    if !text.starts_with(|char: char| char.is_ascii_lowercase())
        || !text.chars().all(plain)
        || text.ends_with('-')
        || text.len() > 50
    {
        return Err(NameError::Malformed);
    }
    if RESERVED.contains(&text) || KEYWORDS.contains(&text) || text.starts_with("diwan-") {
        return Err(NameError::Reserved);
    }
    Ok(text.to_owned())
}

fn parse_git_url(text: &str) -> Result<String, &'static str> {
    remote::public_url(text)
        .ok_or("expected a URL such as https://HOST/PATH or git@HOST:PATH, without a query")
}

impl super::RunCommand for New {
    const ABOUT: &'static str = "Create a Rust project for a SOFARPC or Dubbo service";

    fn run(self) -> crate::Result<ExitCode> {
        create_project(&self)
    }
}

/// Creates the directory `name` from the project template, and prints how to run the service.
fn create_project(
    New {
        name,
        dubbo,
        diwan,
        git,
    }: &New,
) -> crate::Result<ExitCode> {
    let built_from = Some(GIT_URL).filter(|url| !url.is_empty() && !GIT_COMMIT.is_empty());
    let git_url = git.as_deref().or(built_from).filter(|_| diwan.is_none());
    let source = dependency_source(git_url, diwan.as_deref())?;

    let directory = Path::new(name);
    if let Err(error) = fs::create_dir(directory) {
        return Err(match error.kind() {
            io::ErrorKind::AlreadyExists => format!("{name} already exists"),
            _ => format!("{name}: {error}"),
        }
        .into());
    }

    // The template is written for SOFARPC. With `--dubbo`, some strings and files are replaced.
    let text_changes = if *dubbo { &DUBBO_CHANGES[..] } else { &[] };
    let adapt = |text: &str| {
        text_changes
            .iter()
            .fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
    };

    for (path, text) in FILES {
        let replacement = DUBBO_FILES
            .iter()
            .find(|(replaced, _)| *dubbo && *replaced == path);
        let text = adapt(replacement.map_or(text, |(_, text)| text))
            // Fill in the placeholders: the three spellings of the name, and the SDK.
            .replace("my-service", name)
            .replace("my_service", &name.replace('-', "_"))
            .replace("MY_SERVICE", &name.replace('-', "_").to_uppercase())
            .replace("DIWAN_SOURCE", &source);
        write_file(&directory.join(path), &text)?;
    }

    // The lock file pins the tested versions. Cargo removes the entries that are not needed.
    if let Ok(sdk) = find_sdk(diwan.as_deref())
        && let Ok(versions) = fs::read_to_string(sdk.join("Cargo.lock"))
    {
        write_file(&directory.join("Cargo.lock"), &versions)?;
    }

    if git_url.is_none() && diwan.is_none() {
        let remedy = if GIT_COMMIT.is_empty() {
            "set `git` and `rev` of the dependency in its Cargo.toml"
        } else {
            "create it with --git URL"
        };
        eprintln!(
            "warning: this binary knows no git repository with its commit, so the project depends \
             on a path and builds only on this host. To share the project, {remedy}"
        );
    }

    let call = adapt("diwan call bolt://127.0.0.1:12200 com.example.Hello:1.0 say '[\"Ann\"]'");
    println!(
        "Created {name}. Run it:\n\n  cd {name} && cargo run\n\nThen call it from another terminal:\n\n  {call}"
    );
    Ok(ExitCode::SUCCESS)
}

/// Returns the keys of the manifest's dependency that locate the SDK.
fn dependency_source(git_url: Option<&str>, sdk: Option<&Path>) -> Result<String, ProjectError> {
    match git_url {
        Some(_) if GIT_COMMIT.is_empty() => Err(ProjectError::UnknownCommit),
        Some(url) => Ok(format!(
            "git = {}, rev = \"{GIT_COMMIT}\"",
            toml::Value::from(url)
        )),
        None => {
            let facade = find_sdk(sdk)?.join("app/diwan").display().to_string();
            Ok(format!("path = {}", toml::Value::from(facade)))
        }
    }
}

/// Returns the absolute path of the SDK: the directory that the user named, the copy that is
/// installed with this binary, or the checkout that the binary was built from.
fn find_sdk(explicit: Option<&Path>) -> Result<PathBuf, ProjectError> {
    let candidates: Vec<PathBuf> = if let Some(explicit) = explicit {
        vec![explicit.to_owned()]
    } else {
        // The link is resolved first, so that a symbolic link on PATH leads to the unpacked
        // tarball.
        let binary = std::env::current_exe().and_then(fs::canonicalize).ok();
        let prefix = binary.as_deref().and_then(|path| path.ancestors().nth(2));
        let installed = prefix.map(|prefix| prefix.join("share/diwan/sdk"));
        let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
        installed
            .into_iter()
            .chain(checkout.map(Path::to_owned))
            .collect()
    };

    let sdk = candidates
        .iter()
        .filter(|directory| directory.join("app/diwan/Cargo.toml").is_file())
        .find_map(|directory| directory.canonicalize().ok());
    sdk.ok_or_else(|| ProjectError::SdkNotFound {
        searched: candidates
            .iter()
            .map(|path| path.display().to_string())
            .collect(),
    })
}

fn write_file(path: &Path, text: &str) -> Result<(), ProjectError> {
    let with_path = |error| ProjectError::Write {
        path: path.to_owned(),
        error,
    };
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(with_path)?;
    }
    fs::write(path, text).map_err(with_path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_crate_names_are_rejected() {
        for name in ["shop", "my-shop2"] {
            assert_eq!(parse_name(name).as_deref(), Ok(name));
        }
        for name in [
            "",
            "Shop",
            "2shop",
            "shop/../x",
            "shop-",
            "diwan",
            "match",
            "läden",
            "a b",
        ] {
            parse_name(name).unwrap_err();
        }
    }
}
