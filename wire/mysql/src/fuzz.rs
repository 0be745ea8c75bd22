//! The fuzz target of this crate.

use crate::rsa::PublicKey;
use crate::{
    AuthReply, BulkExecute, ChangeUser, CommandScanner, ExecuteRequest, FetchRequest, Login,
    OkPacket, PrepareResponse, ServerError, ServerHandshake, read_column_count, read_text_row,
    write_text_row,
};

/// Checks that every packet that parses also survives a round trip.
///
/// # Panics
///
/// Panics if a round trip changes a packet.
pub fn fuzz_all(data: &[u8]) {
    if let Ok(handshake) = ServerHandshake::read(data) {
        assert_eq!(ServerHandshake::read(&handshake.write()), Ok(handshake));
    }

    if let Ok(login) = Login::read(data) {
        let written = Login::read(&login.write());
        assert!(
            written.is_ok_and(|reparsed| reparsed.user == login.user
                && reparsed.auth_response == login.auth_response)
        );
    }

    let _ = AuthReply::read(data);
    if let Ok(ok_packet) = OkPacket::read(data) {
        let reparsed = OkPacket::read(&ok_packet.write(false, true));
        assert!(reparsed.is_ok_and(
            |reparsed| reparsed.changes == ok_packet.changes && reparsed.info == ok_packet.info
        ));
    }

    if let Ok(error) = ServerError::read(data) {
        assert_eq!(ServerError::read(&error.write()), Ok(error));
    }

    if let Ok(prepared) = PrepareResponse::read(data) {
        assert_eq!(PrepareResponse::read(&prepared.write()), Ok(prepared));
    }

    if let Ok(row) = read_text_row(data) {
        assert_eq!(read_text_row(&write_text_row(&row)), Ok(row));
    }

    let _ = (read_column_count(data), ChangeUser::read(data));
    if let Ok(fetch) = FetchRequest::read(data) {
        assert_eq!(FetchRequest::read(&fetch.write()), Ok(fetch));
    }

    // Parse the input as an execution with zero to three parameters, one of which has long data.
    let long_data = [None, Some(b"long".to_vec()), None];
    for count in 0..=long_data.len() {
        if let Ok(mut bulk) = BulkExecute::read(data, count, &[]) {
            while let Ok(Some(row)) = bulk.next_row() {
                assert_eq!(row.len(), count);
            }
        }
        if let Ok(execute) =
            ExecuteRequest::read(data, &long_data[..count], &[(8, false); 3][..count])
        {
            let parameters: Vec<_> = execute.parameters.iter().collect();
            let written = ExecuteRequest::write(execute.statement, &parameters);
            let reparsed = ExecuteRequest::read(&written, &vec![None; count], &[]);
            assert!(reparsed.is_ok_and(|reparsed| reparsed.parameters == execute.parameters));
        }
    }

    let _ = (CommandScanner::default().scan(data), PublicKey::read(data));
}

/// Returns seed packets modelled on real clients and servers.
pub fn seed_packets() -> Vec<Vec<u8>> {
    let handshake = ServerHandshake {
        version: b"5.5.5-10.11.19-MariaDB".to_vec(),
        connection: 7,
        capabilities: 0x81ff_f7fe,
        charset: 45,
        status: 2,
        extended_capabilities: 0x1d,
        salt: *b"abcdefghijklmnopqrst",
        plugin: b"mysql_native_password".to_vec(),
    };

    let login = Login {
        capabilities: 0x00ba_f3cf,
        packet_bytes_max: 1 << 24,
        charset: 224,
        user: b"root".to_vec(),
        auth_response: vec![1; 20],
        database: b"bank".to_vec(),
        plugin: b"mysql_native_password".to_vec(),
        attributes: b"\x0c_client_name\x05mysql".to_vec(),
        ..Login::default()
    };

    vec![
        handshake.write(),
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
            let mut seed = seed_packets().swap_remove(seed);
            let at = at.index(seed.len());
            seed[at] = byte;
            fuzz_all(&seed);
            fuzz_all(&seed[..at]);
        }
    }
}
