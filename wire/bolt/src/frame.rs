use crate::Status;

/// Protocol version of a frame, which determines the layout of its fixed header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    /// Bolt 1 (first byte 1), which SOFARPC uses. It has no checksum.
    V1,
    /// Bolt 2, version 1 (bytes 2, 1). It has a switch byte, but no checksum.
    V2,
    /// Bolt 2, version 2 (bytes 2, 2). Bit 0 of the switch byte enables a CRC32 trailer.
    V2Crc,
}

/// Type of a frame, with the header field that is specific to that type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A request that expects a response within `timeout_ms`. A timeout of 0 or less means no
    /// limit.
    Request {
        /// The client's timeout, in milliseconds.
        timeout_ms: i32,
    },
    /// A request that never gets a response, even on error.
    Oneway {
        /// The client's timeout, in milliseconds.
        timeout_ms: i32,
    },
    /// The response to the request with the same ID.
    Response {
        /// Raw [`Status`] code from the wire.
        status: u16,
    },
}

/// Command code (`sofastack/sofa-bolt:com/alipay/remoting/rpc/protocol/RpcCommandCode.java`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// A keep-alive. The request and its response use the same code.
    Heartbeat,
    /// An RPC request.
    Request,
    /// An RPC response.
    Response,
    /// A code that SOFABolt does not define.
    Other(u16),
}

impl Command {
    pub(crate) fn from_code(code: u16) -> Self {
        match code {
            0 => Self::Heartbeat,
            1 => Self::Request,
            2 => Self::Response,
            other => Self::Other(other),
        }
    }

    pub(crate) fn code(self) -> u16 {
        match self {
            Self::Heartbeat => 0,
            Self::Request => 1,
            Self::Response => 2,
            Self::Other(code) => code,
        }
    }
}

/// The fixed header of a frame, without the length fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Protocol version.
    pub version: Version,
    /// Request, oneway or response.
    pub kind: Kind,
    /// Command code.
    pub command: Command,
    /// Request ID. The requester chooses it, and the response echoes it.
    pub id: u32,
    /// Serializer of the content: 1 is Hessian.
    pub codec: u8,
    /// Switch byte of Bolt 2, in which bit 0 enables the checksum. Always 0 in Bolt 1.
    pub switch: u8,
}

impl Head {
    /// Returns the header of a Bolt 1 request.
    pub fn request(id: u32, codec: u8, timeout_ms: i32) -> Self {
        Self {
            version: Version::V1,
            kind: Kind::Request { timeout_ms },
            command: Command::Request,
            id,
            codec,
            switch: 0,
        }
    }

    /// Returns the header of a Bolt 1 oneway request.
    pub fn oneway(id: u32, codec: u8) -> Self {
        Self {
            kind: Kind::Oneway { timeout_ms: 0 },
            ..Self::request(id, codec, 0)
        }
    }

    /// Returns the header of a Bolt 1 heartbeat.
    pub fn heartbeat(id: u32, codec: u8) -> Self {
        Self {
            command: Command::Heartbeat,
            ..Self::request(id, codec, 0)
        }
    }

    /// Returns the header of the response to this request.
    ///
    /// It copies the version, ID, codec and switch, as SOFABolt does
    /// (`sofastack/sofa-bolt:com/alipay/remoting/rpc/RpcCommandFactory.java`).
    pub fn response(&self, status: Status) -> Self {
        Self {
            kind: Kind::Response {
                status: status.code(),
            },
            command: match self.command {
                Command::Heartbeat => Command::Heartbeat,
                _ => Command::Response,
            },
            ..*self
        }
    }

    /// Returns whether the frame ends with a checksum.
    pub fn has_crc(&self) -> bool {
        self.version == Version::V2Crc && self.switch & SWITCH_CRC != 0
    }

    /// Returns whether the sender expects a response.
    pub fn wants_response(&self) -> bool {
        matches!(self.kind, Kind::Request { .. })
    }
}

/// Bit of the switch byte that enables the checksum.
pub(crate) const SWITCH_CRC: u8 = 1;

/// A Bolt frame that borrows from the receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The fixed header.
    pub head: Head,
    /// Class name of the content, not necessarily UTF-8.
    pub class: &'a [u8],
    /// Header block; SOFARPC's is a [`HeaderMap`](crate::HeaderMap).
    pub header: &'a [u8],
    /// Serialized content.
    pub content: &'a [u8],
}
