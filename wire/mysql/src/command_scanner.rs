use crate::packet::PAYLOAD_BYTES_MAX;

const HEADER_BYTES: usize = 4;
const CHANGE_USER: u8 = 17;

/// Result of scanning client data: the part that can be forwarded to the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanResult {
    /// Number of bytes that can be forwarded. The caller must pass the remaining bytes in again,
    /// together with the data that follows.
    pub bytes: usize,
    /// Whether the remaining bytes start a COM_CHANGE_USER. It must not be forwarded, because the
    /// server's users differ from the proxy's.
    pub changes_user: bool,
}

/// Tracks packet boundaries in a client's byte stream to detect the start of each command.
#[derive(Debug, Default)]
pub struct CommandScanner {
    /// Remaining payload bytes of the current packet.
    payload_left: usize,
    /// Sequence number and length of the previous packet.
    previous_packet: (u8, usize),
    commands: u64,
}

impl CommandScanner {
    /// Returns the number of commands seen.
    pub fn command_count(&self) -> u64 {
        self.commands
    }

    /// Scans the next bytes from the client.
    pub fn scan(&mut self, bytes: &[u8]) -> ScanResult {
        let mut result = ScanResult::default();
        loop {
            let payload_bytes = self.payload_left.min(bytes.len() - result.bytes);
            self.payload_left -= payload_bytes;
            result.bytes += payload_bytes;

            let Some((header, rest)) = bytes[result.bytes..].split_first_chunk::<HEADER_BYTES>()
            else {
                return result;
            };
            let [low, middle, high, sequence] = *header;
            let length = usize::from(low) | usize::from(middle) << 8 | usize::from(high) << 16;

            let (previous_sequence, previous_length) = self.previous_packet;
            // Sequence numbers wrap after 255, so 0 does not always start a command. A `LOAD DATA`
            // upload can have more packets, and ends with an empty one.
            let is_continuation = previous_length == PAYLOAD_BYTES_MAX
                || previous_sequence == 255 && previous_length > 0;
            if sequence == 0 && !is_continuation && length > 0 {
                match rest.first() {
                    None => return result,
                    Some(&CHANGE_USER) => {
                        result.changes_user = true;
                        return result;
                    }
                    Some(_) => self.commands += 1,
                }
            }

            self.previous_packet = (sequence, length);
            self.payload_left = length;
            result.bytes += HEADER_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::write_packet;

    fn encode_packets(packets: &[(u8, Vec<u8>)]) -> Vec<u8> {
        let mut out = Vec::new();
        for (sequence, payload) in packets {
            write_packet(&mut out, *sequence, payload);
        }
        out
    }

    #[test]
    fn uploaded_file_data_is_not_mistaken_for_a_command() {
        let mut packets = vec![(0, b"\x03LOAD".to_vec())];
        packets.extend((2..600_u32).map(|number| (number as u8, vec![CHANGE_USER; 9])));
        packets.push((600_u32 as u8, Vec::new()));
        let upload_length = encode_packets(&packets).len();
        packets.push((0, b"\x11ann\0".to_vec()));
        let sent = encode_packets(&packets);
        let mut commands = CommandScanner::default();
        let result = commands.scan(&sent);
        assert_eq!((result.bytes, result.changes_user), (upload_length, true));
        assert_eq!(commands.command_count(), 1);
    }

    proptest! {
        #[test]
        fn scan_result_is_independent_of_chunk_boundaries(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..10),
            cuts in prop::collection::vec(1..9_usize, 1..50),
        ) {
            let packets: Vec<_> = payloads.into_iter().map(|payload| (0, payload)).collect();
            let sent = encode_packets(&packets);
            let mut one = CommandScanner::default();
            let mut other = CommandScanner::default();
            let whole = one.scan(&sent);
            let mut passed = 0;
            let mut received = 0;
            let mut changes_user = false;
            for cut in cuts.into_iter().cycle() {
                if received == sent.len() || changes_user {
                    break;
                }
                received = sent.len().min(received + cut);
                let passage = other.scan(&sent[passed..received]);
                prop_assert!(passage.changes_user || received - passed - passage.bytes <= HEADER_BYTES);
                passed += passage.bytes;
                changes_user = passage.changes_user;
            }
            prop_assert_eq!((one.command_count(), whole.bytes, whole.changes_user), (other.command_count(), passed, changes_user));
        }
    }
}
