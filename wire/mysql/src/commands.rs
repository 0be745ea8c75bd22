use crate::packet::PAYLOAD_BYTES_MAX;

const HEAD_BYTES: usize = 4;
const CHANGE_USER: u8 = 17;

/// Result of scanning client data: the part that can be forwarded to the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Passage {
    /// Number of bytes that can be forwarded. The caller must pass the remaining bytes in again,
    /// together with the data that follows.
    pub bytes: usize,
    /// Whether the remaining bytes start a COM_CHANGE_USER. It must not be forwarded, because the
    /// server's users differ from the proxy's.
    pub changes_user: bool,
}

/// Tracks packet boundaries in a client's byte stream to detect the start of each command.
#[derive(Debug, Default)]
pub struct Commands {
    /// Remaining payload bytes of the current packet.
    left: usize,
    /// Sequence number and length of the previous packet.
    before: (u8, usize),
    commands: u64,
}

impl Commands {
    /// Returns the number of commands seen.
    pub fn count(&self) -> u64 {
        self.commands
    }

    /// Scans the next bytes from the client.
    pub fn look(&mut self, bytes: &[u8]) -> Passage {
        let mut passage = Passage::default();
        loop {
            let taken = self.left.min(bytes.len() - passage.bytes);
            self.left -= taken;
            passage.bytes += taken;
            let Some((head, rest)) = bytes[passage.bytes..].split_first_chunk::<HEAD_BYTES>()
            else {
                return passage;
            };
            let [low, middle, high, sequence] = *head;
            let length = usize::from(low) | usize::from(middle) << 8 | usize::from(high) << 16;
            let (number, before) = self.before;
            // Sequence numbers wrap after 255, so 0 does not always start a command. A `LOAD DATA`
            // upload can have more packets, and ends with an empty one.
            let goes_on = before == PAYLOAD_BYTES_MAX || number == 255 && before > 0;
            if sequence == 0 && !goes_on && length > 0 {
                match rest.first() {
                    None => return passage,
                    Some(&CHANGE_USER) => {
                        passage.changes_user = true;
                        return passage;
                    }
                    Some(_) => self.commands += 1,
                }
            }
            self.before = (sequence, length);
            self.left = length;
            passage.bytes += HEAD_BYTES;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::write_packet;

    fn stream(packets: &[(u8, Vec<u8>)]) -> Vec<u8> {
        let mut out = Vec::new();
        for (sequence, payload) in packets {
            write_packet(&mut out, *sequence, payload);
        }
        out
    }

    #[test]
    fn a_file_that_looks_like_a_command_is_none() {
        let mut packets = vec![(0, b"\x03LOAD".to_vec())];
        packets.extend((2..600_u32).map(|number| (number as u8, vec![CHANGE_USER; 9])));
        packets.push((600_u32 as u8, Vec::new()));
        let before = stream(&packets).len();
        packets.push((0, b"\x11ann\0".to_vec()));
        let sent = stream(&packets);
        let mut commands = Commands::default();
        let passage = commands.look(&sent);
        assert_eq!((passage.bytes, passage.changes_user), (before, true));
        assert_eq!(commands.count(), 1);
    }

    proptest! {
        #[test]
        fn it_does_not_matter_how_bytes_come(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..10),
            cuts in prop::collection::vec(1..9_usize, 1..50),
        ) {
            let packets: Vec<_> = payloads.into_iter().map(|payload| (0, payload)).collect();
            let sent = stream(&packets);
            let (mut one, mut other) = (Commands::default(), Commands::default());
            let whole = one.look(&sent);
            let (mut passed, mut come, mut changes_user) = (0, 0, false);
            for cut in cuts.into_iter().cycle() {
                if come == sent.len() || changes_user {
                    break;
                }
                come = sent.len().min(come + cut);
                let passage = other.look(&sent[passed..come]);
                prop_assert!(passage.changes_user || come - passed - passage.bytes <= HEAD_BYTES);
                passed += passage.bytes;
                changes_user = passage.changes_user;
            }
            prop_assert_eq!((one.count(), whole.bytes, whole.changes_user), (other.count(), passed, changes_user));
        }
    }
}
