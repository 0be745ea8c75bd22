//! The system calls that differ between Linux and macOS.
//!
//! Both modules define the same functions. Linux is the platform for production. macOS is only for
//! development, so its versions are simple, and some do nothing.
//!
//! Syncs need no function here, because the standard library uses `F_FULLFSYNC` on macOS.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
mod os;

pub use os::{
    evict_cached_pages, host_name, monotonic_time, raise_open_file_limit, resident_bytes,
    set_direct_io,
};

/// Returns the name of a user in `/etc/passwd`, or else `uid N`.
pub fn user_name(uid: u32) -> String {
    let uid = uid.to_string();
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == uid).then(|| name.to_owned())
    });
    name.unwrap_or_else(|| format!("uid {uid}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;
    use std::time::Duration;

    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    use super::*;

    #[test]
    fn monotonic_time_advances_while_a_thread_sleeps() {
        let before = monotonic_time();
        std::thread::sleep(Duration::from_millis(2));
        assert!(monotonic_time() >= before + Duration::from_millis(1));
    }

    #[test]
    fn unaligned_data_survives_eviction_after_direct_io_is_turned_off() {
        let file = tempfile::tempfile().unwrap();
        // Some file systems have no direct I/O.
        let _ = set_direct_io(&file, true);
        set_direct_io(&file, false).unwrap();

        file.write_all_at(b"entry", 3).unwrap();
        file.sync_data().unwrap();
        evict_cached_pages(&file).unwrap();

        let mut read = [0; 5];
        file.read_exact_at(&mut read, 3).unwrap();
        assert_eq!(&read, b"entry");
    }

    #[test]
    fn host_name_is_one_word() {
        let name = host_name().unwrap();
        assert!(!name.is_empty() && !name.contains(char::is_whitespace));
    }

    #[test]
    fn open_file_limit_rises_above_the_default_of_macos() {
        let low = Rlimit {
            current: Some(256),
            ..getrlimit(Resource::Nofile)
        };
        setrlimit(Resource::Nofile, low).unwrap();

        raise_open_file_limit().unwrap();
        assert!(getrlimit(Resource::Nofile).current > low.current);
    }
}
