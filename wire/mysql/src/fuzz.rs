//! The fuzz target of this crate.

use crate::rsa::PublicKey;
use crate::{
    Bulk, ChangeUser, Commands, Done, Execute, Fetch, Greeting, Login, Prepared, Reply,
    ServerError, read_column_count, read_text_row, write_text_row,
};

/// Checks that every packet that parses also survives a round trip.
///
/// # Panics
///
/// Panics if a round trip changes a packet.
pub fn fuzz_all(data: &[u8]) {
    if let Ok(greeting) = Greeting::read(data) {
        assert_eq!(Greeting::read(&greeting.write()), Ok(greeting));
    }
    if let Ok(login) = Login::read(data) {
        let written = Login::read(&login.write());
        assert!(written.is_ok_and(|again| again.user == login.user && again.proof == login.proof));
    }
    let _ = Reply::read(data);
    if let Ok(done) = Done::read(data) {
        let again = Done::read(&done.write(false, true));
        assert!(again.is_ok_and(|again| again.changes == done.changes && again.info == done.info));
    }
    if let Ok(error) = ServerError::read(data) {
        assert_eq!(ServerError::read(&error.write()), Ok(error));
    }
    if let Ok(prepared) = Prepared::read(data) {
        assert_eq!(Prepared::read(&prepared.write()), Ok(prepared));
    }
    if let Ok(row) = read_text_row(data) {
        assert_eq!(read_text_row(&write_text_row(&row)), Ok(row));
    }
    let _ = (read_column_count(data), ChangeUser::read(data));
    if let Ok(fetch) = Fetch::read(data) {
        assert_eq!(Fetch::read(&fetch.write()), Ok(fetch));
    }
    let long = [None, Some(b"long".to_vec()), None];
    for count in 0..=long.len() {
        if let Ok(mut bulk) = Bulk::read(data, count, &[]) {
            while let Ok(Some(row)) = bulk.row() {
                assert_eq!(row.len(), count);
            }
        }
        if let Ok(execute) = Execute::read(data, &long[..count], &[(8, false); 3][..count]) {
            let parameters: Vec<_> = execute.parameters.iter().collect();
            let written = Execute::write(execute.statement, &parameters);
            let again = Execute::read(&written, &vec![None; count], &[]);
            assert!(again.is_ok_and(|again| again.parameters == execute.parameters));
        }
    }
    let _ = (Commands::default().look(data), PublicKey::read(data));
}

/// Returns seed packets modelled on real clients and servers.
pub fn seeds() -> Vec<Vec<u8>> {
    let greeting = Greeting {
        version: b"5.5.5-10.11.19-MariaDB".to_vec(),
        connection: 7,
        capabilities: 0x81ff_f7fe,
        charset: 45,
        status: 2,
        extended: 0x1d,
        salt: *b"abcdefghijklmnopqrst",
        plugin: b"mysql_native_password".to_vec(),
    };
    let login = Login {
        capabilities: 0x00ba_f3cf,
        packet_bytes_max: 1 << 24,
        charset: 224,
        user: b"root".to_vec(),
        proof: vec![1; 20],
        database: b"bank".to_vec(),
        plugin: b"mysql_native_password".to_vec(),
        attributes: b"\x0c_client_name\x05mysql".to_vec(),
        ..Login::default()
    };
    vec![
        greeting.write(),
        login.write(),
        b"\xff\x15\x04#28000Access denied".to_vec(),
        b"\x00\x00\x00\x02@\x00\x00\x00\x1e\x00\x1c\x0ctx_isolation\x0eREAD-COMMITTED".to_vec(),
        b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\x08\0\xfd\0\x07\0\0\0\0\0\0\0\x02ab".to_vec(),
        b"\xfa\x01\0\0\0\x80\0\x01\0\xfd\0\0\x07\0\x02ab\0\x08\x01".to_vec(),
    ]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_bytes_are_read(data: Vec<u8>, seed in 0..6_usize, at: prop::sample::Index, byte: u8) {
            fuzz_all(&data);
            let mut seed = seeds().swap_remove(seed);
            let at = at.index(seed.len());
            seed[at] = byte;
            fuzz_all(&seed);
            fuzz_all(&seed[..at]);
        }
    }
}
