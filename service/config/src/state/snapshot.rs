//! Snapshot format of the configuration state.
//!
//! A snapshot has a header, then each configuration as JSON followed by its raw values. Each value
//! is preceded by an index, which lets a later release of the configuration refer to an identical
//! value. Snapshots of log version 1 have no indexes and store every value in full.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::sync::Arc;

use diwan_core_auth::Users;
use serde::{Deserialize, Serialize};

use super::entry::{read_part, read_text, write_part};
use super::locks::Locks;
use super::{Approvals, Configs, Item, Key, Secrets};

/// The fifth element of the header, which exists from log version 5 on.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct HeaderExtension {
    log_version: u32,
    approvals: Arc<Approvals>,
    secrets: Arc<Secrets>,
    locks: Arc<Locks>,
}

pub(super) fn write_snapshot(configs: &Configs, out: &mut dyn Write) -> io::Result<()> {
    let header = (configs.revision, &configs.removed, &configs.users);
    let header = if configs.log_version > 0 {
        let extension = HeaderExtension {
            log_version: configs.log_version,
            approvals: configs.approvals.clone(),
            secrets: configs.secrets.clone(),
            locks: configs.locks.clone(),
        };
        serde_json::to_vec(&(header.0, header.1, header.2, true, extension))?
    } else if configs.deduplicates_values {
        // The fourth header element makes older binaries, which do not support the indexes, reject
        // the snapshot.
        serde_json::to_vec(&(header.0, header.1, header.2, true))?
    } else {
        serde_json::to_vec(&header)?
    };
    write_part(out, &header)?;

    for (key, item) in &*configs.items {
        write_part(out, &serde_json::to_vec(&(key, &**item))?)?;

        let grays = item.grays.values().map(|gray| &gray.release);
        let mut written: Vec<&Arc<str>> = Vec::new();
        for release in item.live.iter().chain(&item.earlier).chain(grays) {
            if configs.deduplicates_values {
                let mut earlier_index = written.iter();
                let earlier_index =
                    earlier_index.position(|content| Arc::ptr_eq(content, &release.content));
                out.write_all(&(earlier_index.unwrap_or(written.len()) as u64).to_be_bytes())?;
                if earlier_index.is_some() {
                    continue;
                }
                written.push(&release.content);
            }
            write_part(out, release.content.as_bytes())?;
        }
    }

    Ok(())
}

/// Reads a snapshot of any log version.
pub(super) fn read_snapshot(input: &mut dyn Read) -> io::Result<Configs> {
    /// The header is an array, to which later versions of the log have appended elements.
    #[derive(Deserialize)]
    struct Header {
        revision: u64,
        removed: VecDeque<(u64, Key)>,
        users: Arc<Users>,
        #[serde(default)]
        has_indexes: bool,
        #[serde(default)]
        extension: HeaderExtension,
    }

    let header = read_part(input)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let Header {
        revision,
        removed,
        users,
        has_indexes,
        extension,
    } = serde_json::from_slice(&header)?;

    let mut items = BTreeMap::new();
    while let Some(json) = read_part(input)? {
        let (key, mut item): (Key, Item) = serde_json::from_slice(&json)?;

        let mut contents: Vec<Arc<str>> = Vec::new();
        for release in item.releases_mut() {
            // An index that refers to an earlier value of this configuration replaces the value.
            if has_indexes {
                let mut index = [0; 8];
                input.read_exact(&mut index)?;
                let index = usize::try_from(u64::from_be_bytes(index));
                if let Some(earlier_content) = index.ok().and_then(|index| contents.get(index)) {
                    release.content = earlier_content.clone();
                    continue;
                }
            }

            let content = read_text(input)?;

            // Snapshots of log version 1 repeat identical values, which are shared again here to
            // save memory.
            let earlier_content = contents
                .iter()
                .find(|earlier_content| **earlier_content == content)
                .cloned();
            release.content = earlier_content.unwrap_or(content);
            contents.push(release.content.clone());
        }

        items.insert(key, Arc::new(item));
    }

    Ok(Configs {
        revision,
        items: Arc::new(items),
        removed,
        users,
        deduplicates_values: has_indexes,
        log_version: extension.log_version,
        approvals: extension.approvals,
        secrets: extension.secrets,
        locks: extension.locks,
    })
}
