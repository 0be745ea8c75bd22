//! Tells the binary the commit that it is built from, and where others can fetch that commit.

use std::process::Command;

#[path = "src/commands/new/remote.rs"]
mod remote;

use remote::public_url;

fn main() {
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .args(arguments)
            .output()
            .ok()
            .filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };

    let commit = git(&["rev-parse", "--short=12", "HEAD"]).unwrap_or_else(|| "unknown".into());
    println!("cargo::rustc-env=DIWAN_COMMIT={commit}");

    // A commit that has not been pushed is of no use to others.
    let pushed_to_origin = || {
        git(&[
            "branch",
            "--remotes",
            "--contains",
            "HEAD",
            "--list",
            "origin/*",
        ])
        .filter(|branches| !branches.is_empty())?;
        git(&["remote", "get-url", "origin"])
    };
    let repository = std::env::var("DIWAN_REPOSITORY")
        .ok()
        .or_else(pushed_to_origin);
    let repository = public_url(&repository.unwrap_or_default()).unwrap_or_default();
    // Sources that were unpacked inside another repository must not take its commit.
    let is_own_repository = git(&["rev-parse", "--show-prefix"]).as_deref() == Some("bin/diwan/");
    let full_commit = git(&["rev-parse", "HEAD"])
        .filter(|_| is_own_repository)
        .unwrap_or_default();
    println!("cargo::rustc-env=DIWAN_GIT_URL={repository}");
    println!("cargo::rustc-env=DIWAN_GIT_COMMIT={full_commit}");
    println!("cargo::rerun-if-env-changed=DIWAN_REPOSITORY");

    // HEAD names a branch or a commit; its log grows with every commit and checkout.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]) {
        println!("cargo::rerun-if-changed={log}");
    }
    println!("cargo::rerun-if-changed=build.rs");
}
