/// Maximum payload size of a packet. A packet of exactly this size is continued by the next one.
pub const PAYLOAD_BYTES_MAX: usize = 0xff_ffff;

/// Appends a packet: a three-byte length, the sequence number and the payload.
///
/// # Panics
///
/// Panics if the payload does not fit into one packet.
pub fn write_packet(out: &mut Vec<u8>, sequence: u8, payload: &[u8]) {
    assert!(
        payload.len() < PAYLOAD_BYTES_MAX,
        "the payload must fit into one packet"
    );
    let length = u32::try_from(payload.len()).unwrap_or_default();
    out.extend_from_slice(&length.to_le_bytes()[..3]);
    out.push(sequence);
    out.extend_from_slice(payload);
}
