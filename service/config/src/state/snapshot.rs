//! Snapshot format of the configuration state.
//!
//! A snapshot has a header, then each configuration as JSON followed by its raw values. Each value
//! is preceded by an index, which lets a later release of the configuration refer to an identical
//! value. Snapshots of log version 1 have no indexes and store every value in full.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use super::entry::{read_part, read_text, write_part};
use super::{Configs, Item, Key};

pub(super) fn write(configs: &Configs, out: &mut dyn Write) -> io::Result<()> {
    let head = (configs.revision, &configs.removed, &configs.users);
    let head = if configs.writes_once {
        // The fourth header element makes older binaries, which do not support the indexes, reject
        // the snapshot.
        serde_json::to_vec(&(head.0, head.1, head.2, true))?
    } else {
        serde_json::to_vec(&head)?
    };
    write_part(out, &head)?;
    for (key, item) in &*configs.items {
        write_part(out, &serde_json::to_vec(&(key, &**item))?)?;
        let grays = item.grays.values().map(|gray| &gray.release);
        let mut written: Vec<&Arc<str>> = Vec::new();
        for release in item.live.iter().chain(&item.earlier).chain(grays) {
            if configs.writes_once {
                let mut known = written.iter();
                let known = known.position(|one| Arc::ptr_eq(one, &release.content));
                out.write_all(&(known.unwrap_or(written.len()) as u64).to_be_bytes())?;
                if known.is_some() {
                    continue;
                }
                written.push(&release.content);
            }
            write_part(out, release.content.as_bytes())?;
        }
    }
    Ok(())
}

pub(super) fn read(input: &mut dyn Read) -> io::Result<Configs> {
    let head = read_part(input)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let (revision, removed, users, writes_once) = match serde_json::from_slice(&head) {
        Ok((revision, removed, users)) => (revision, removed, users, false),
        Err(_) => serde_json::from_slice(&head)?,
    };
    let mut items = BTreeMap::new();
    while let Some(json) = read_part(input)? {
        let (key, mut item): (Key, Item) = serde_json::from_slice(&json)?;
        let mut contents: Vec<Arc<str>> = Vec::new();
        for release in item.releases_mut() {
            if writes_once {
                let mut number = [0; 8];
                input.read_exact(&mut number)?;
                let number = usize::try_from(u64::from_be_bytes(number));
                if let Some(known) = number.ok().and_then(|number| contents.get(number)) {
                    release.content = known.clone();
                    continue;
                }
            }
            let content = read_text(input)?;
            let known = contents.iter().find(|known| **known == content).cloned();
            release.content = known.unwrap_or(content);
            contents.push(release.content.clone());
        }
        items.insert(key, Arc::new(item));
    }
    Ok(Configs {
        revision,
        items: Arc::new(items),
        removed,
        users,
        writes_once,
    })
}
