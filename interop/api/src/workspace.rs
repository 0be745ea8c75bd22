//! Reads a workspace's manifests, and runs rustdoc on the crates that programs can reach.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;

use crate::Error;
use crate::listing::Listing;

/// The packages that programs may depend on. An early release does not have all of them.
const RELEASED_PACKAGES: [&str; 12] = [
    "diwan",
    "diwan-external",
    "diwan-log",
    "diwan-raft",
    "diwan-runtime",
    "diwan-saga",
    "diwan-service-saga",
    "diwan-storage-external-runtime",
    "diwan-storage-log",
    "diwan-storage-raft",
    "diwan-storage-runtime",
    "diwan-tx-client",
];

/// Released packages outside the workspace. They have the same items as those in `compat/`.
const FORMER_DIRECTORIES: [&str; 4] = ["core/external", "core/log", "core/raft", "core/runtime"];

/// The items behind these features are for the node and the simulators, and are not released.
const INTERNAL_FEATURES: [&str; 3] = ["museum", "role", "seeded-bugs"];

const RUSTDOC_FLAGS: &str =
    "-Z unstable-options --output-format json --document-hidden-items --cap-lints allow";

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    features: BTreeMap<String, Vec<String>>,
}

pub(crate) struct Workspace {
    root: PathBuf,
    target_directory: PathBuf,
    released: Vec<Package>,
    former: Vec<Package>,
}

impl Workspace {
    pub(crate) fn read(root: &Path, target_directory: &Path) -> Result<Self, Error> {
        let metadata = released_metadata(root)?;
        let mut former = Vec::new();
        for directory in FORMER_DIRECTORIES.map(|directory| root.join(directory)) {
            if directory.join("Cargo.toml").exists() {
                former.extend(released_metadata(&directory)?.packages);
            }
        }

        Ok(Self {
            root: metadata.workspace_root,
            target_directory: path::absolute(target_directory)
                .map_err(Error::for_file(target_directory))?,
            released: metadata.packages,
            former,
        })
    }

    pub(crate) fn released_crates(&self) -> Vec<String> {
        self.released
            .iter()
            .map(|package| crate_name(&package.name))
            .collect()
    }

    /// Adds what the manifest of a program can name: each package's directory and its features.
    pub(crate) fn list_manifests(&self, listing: &mut Listing) {
        for package in self.released.iter().chain(&self.former) {
            let name = crate_name(&package.name);
            let manifest = &package.manifest_path;
            let relative = manifest.strip_prefix(&self.root).unwrap_or(manifest);
            listing.add(
                &name,
                format!("package {} = {}", package.name, relative.display()),
            );

            let defaults = package.features.get("default");
            for feature in package.features.keys() {
                listing.add(&name, format!("feature {}/{feature}", package.name));
            }
            for feature in defaults.into_iter().flatten() {
                listing.add(&name, format!("default {}/{feature}", package.name));
            }
        }
    }

    /// Returns rustdoc's JSON for the released packages and for their dependencies in the
    /// workspace.
    pub(crate) fn document(&self) -> Result<Vec<Value>, Error> {
        let packages = self.reachable_packages()?;

        let mut command = cargo_command(&self.root);
        command.args(["doc", "--locked", "--lib", "--no-deps"]);
        command.arg("--target-dir").arg(&self.target_directory);
        command.args(packages.iter().map(|name| format!("--package={name}")));
        command.args(self.feature_options());
        // The JSON format is unstable. Some build scripts react to this variable, which is why the
        // build has its own target directory.
        command.env("RUSTC_BOOTSTRAP", "1");
        output_of(command.env("RUSTDOCFLAGS", RUSTDOC_FLAGS))?;

        let directory = self.target_directory.join("doc");
        packages
            .iter()
            .map(|name| {
                let path = directory.join(format!("{}.json", crate_name(name)));
                let json = fs::read(&path).map_err(Error::for_file(&path))?;
                Ok(serde_json::from_slice(&json)?)
            })
            .collect()
    }

    fn reachable_packages(&self) -> Result<BTreeSet<String>, Error> {
        let mut command = cargo_command(&self.root);
        command.args(["tree", "--locked", "--edges=normal", "--prefix=none"]);
        for package in &self.released {
            command.args(["--package", &package.name]);
        }
        let tree = output_of(command.args(self.feature_options()))?;

        // Only the lines of the workspace's packages contain a directory.
        let directory = format!("({}", self.root.display());
        Ok(tree
            .lines()
            .filter(|line| line.contains(&directory))
            .filter_map(|line| Some(line.split_once(' ')?.0.to_owned()))
            .collect())
    }

    fn feature_options(&self) -> impl Iterator<Item = String> {
        self.released
            .iter()
            .flat_map(|package| package.features.keys())
            .filter(|feature| !INTERNAL_FEATURES.contains(&feature.as_str()))
            .map(|feature| format!("--features={feature}"))
    }
}

fn released_metadata(directory: &Path) -> Result<Metadata, Error> {
    let output =
        output_of(cargo_command(directory).args(["metadata", "--no-deps", "--format-version=1"]))?;
    let mut metadata: Metadata = serde_json::from_str(&output)?;
    metadata
        .packages
        .retain(|package| RELEASED_PACKAGES.contains(&package.name.as_str()));
    Ok(metadata)
}

fn crate_name(package: &str) -> String {
    package.replace('-', "_")
}

fn cargo_command(directory: &Path) -> Command {
    let mut command = Command::new("cargo");
    command.current_dir(directory).arg("--quiet");
    command
}

fn output_of(command: &mut Command) -> Result<String, Error> {
    let output = command.output().map_err(Error::for_file("cargo"))?;
    if !output.status.success() {
        return Err(Error::Command {
            command: format!("{command:?}"),
            message: String::from_utf8_lossy(&output.stderr).into_owned(),
        });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
