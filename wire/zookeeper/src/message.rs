use crate::jute::{Buffer, PacketReader, Record};
use crate::{DecodeError, ErrorCode};

macro_rules! records {
    ($($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl Record for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }

            fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
                Ok(Self { $($field: Record::read(reader)?,)* })
            }
        }
    )*};
}

records! {
    /// A client's first packet, which creates or resumes a session.
    ConnectRequest {
        /// Protocol version, always 0.
        protocol_version: i32,
        /// Latest transaction ID that the client has seen. A server that lags behind it closes the
        /// connection.
        last_zxid_seen: i64,
        /// Requested session timeout, in milliseconds. The server clamps it to its own limits.
        timeout_ms: i32,
        /// ID of the session to resume, or 0 for a new session.
        session_id: i64,
        /// Session password from the server, or 16 zero bytes for a new session.
        password: Buffer,
        /// Whether the client accepts a read-only server.
        read_only: bool,
    }

    /// Request to create a node.
    CreateRequest {
        /// Path of the node.
        path: String,
        /// Data of the node.
        data: Buffer,
        /// Access control list of the node.
        acl: Vec<Acl>,
        /// Creation flags: 0 or [`EPHEMERAL`](Self::EPHEMERAL).
        flags: i32,
    }

    /// An entry of an access control list.
    Acl {
        /// Permission bits: read 1, write 2, create 4, delete 8, admin 16.
        permissions: i32,
        /// Authentication scheme, such as `world`, `digest` or `ip`.
        scheme: String,
        /// Identity within the scheme.
        id: String,
    }

    /// Request to delete a node.
    DeleteRequest {
        /// Path of the node.
        path: String,
        /// Expected data version, or -1 for any version.
        version: i32,
    }

    /// Request to replace the data of a node.
    SetDataRequest {
        /// Path of the node.
        path: String,
        /// The new data.
        data: Buffer,
        /// Expected data version, or -1 for any version.
        version: i32,
    }

    /// Request to read information about a node.
    PathRequest {
        /// Path of the node.
        path: String,
        /// Whether to set a one-time watch on this connection.
        watch: bool,
    }

    /// Header of every response.
    ReplyHeader {
        /// ID of the request. It is -1 for a watch event and -2 for a ping.
        xid: i32,
        /// The server's latest transaction ID. Valid only if positive.
        zxid: i64,
        /// An [`ErrorCode`].
        error: i32,
    }

    /// Metadata of a node.
    Stat {
        /// ID of the transaction that created the node.
        czxid: i64,
        /// ID of the transaction that last changed the node's data.
        mzxid: i64,
        /// Creation time, in milliseconds since the Unix epoch.
        ctime_ms: i64,
        /// Time of the last data change, in milliseconds since the Unix epoch.
        mtime_ms: i64,
        /// Number of changes to the data.
        version: i32,
        /// Number of changes to the children.
        children_version: i32,
        /// Number of changes to the ACL.
        acl_version: i32,
        /// ID of the session that owns an ephemeral node, or 0 for a persistent node.
        ephemeral_owner: i64,
        /// Length of the data in bytes.
        data_length: i32,
        /// Number of children.
        children: i32,
        /// ID of the transaction that last changed the children.
        pzxid: i64,
    }

    /// Notification that a watched node has changed. It consumes the watch.
    WatcherEvent {
        /// Event type: 1 created, 2 deleted, 3 data changed, 4 children changed.
        kind: i32,
        /// Connection state. 3 means connected.
        state: i32,
        /// Path of the node.
        path: String,
    }

}

impl CreateRequest {
    /// Flag for a node that is deleted when its session ends.
    pub const EPHEMERAL: i32 = 1;
}

impl Acl {
    /// Returns the entry that grants all permissions to anyone (`ZooDefs.Ids.OPEN_ACL_UNSAFE`).
    /// SOFARPC uses it when it has no credentials.
    pub fn open_to_anyone() -> Self {
        Self {
            permissions: 31,
            scheme: "world".to_owned(),
            id: "anyone".to_owned(),
        }
    }
}

/// The first packet of a server. A timeout of zero or less means that the session has expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectResponse {
    /// Protocol version, always 0.
    pub protocol_version: i32,
    /// Negotiated session timeout, in milliseconds.
    pub timeout_ms: i32,
    /// ID of the session.
    pub session_id: i64,
    /// Password that the client needs to resume the session.
    pub password: Buffer,
    /// Whether the server is read-only. Servers before 3.4 omit this field.
    pub read_only: bool,
}

impl Record for ConnectResponse {
    fn write(&self, out: &mut Vec<u8>) {
        self.protocol_version.write(out);
        self.timeout_ms.write(out);
        self.session_id.write(out);
        self.password.write(out);
        self.read_only.write(out);
    }

    fn read(reader: &mut PacketReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            protocol_version: Record::read(reader)?,
            timeout_ms: Record::read(reader)?,
            session_id: Record::read(reader)?,
            password: Record::read(reader)?,
            read_only: !reader.is_at_end() && bool::read(reader)?,
        })
    }
}

/// Operation of a request (`ZooDefs.OpCode`). A response does not repeat it, so the client must
/// remember it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// Creates a node (code 1).
    Create,
    /// Deletes a node (code 2).
    Delete,
    /// Checks whether a node exists (code 3).
    Exists,
    /// Reads the data of a node (code 4).
    GetData,
    /// Replaces the data of a node (code 5).
    SetData,
    /// Keeps the session alive (code 11).
    Ping,
    /// Lists the children of a node (code 12).
    Children,
    /// Closes the session (code -11).
    Close,
}

impl Op {
    const ALL: [(Self, i32); 8] = [
        (Self::Create, 1),
        (Self::Delete, 2),
        (Self::Exists, 3),
        (Self::GetData, 4),
        (Self::SetData, 5),
        (Self::Ping, 11),
        (Self::Children, 12),
        (Self::Close, -11),
    ];
}

/// A request from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Creates a node.
    Create(CreateRequest),
    /// Deletes a node.
    Delete(DeleteRequest),
    /// Checks whether a node exists.
    Exists(PathRequest),
    /// Reads the data of a node.
    GetData(PathRequest),
    /// Replaces the data of a node.
    SetData(SetDataRequest),
    /// Lists the children of a node (`getChildren2`).
    Children(PathRequest),
    /// Keeps the session alive. Its request ID is [`PING_XID`](Self::PING_XID).
    Ping,
    /// Closes the session, which deletes its ephemeral nodes.
    Close,
}

impl Request {
    /// Request ID of a ping and its response.
    pub const PING_XID: i32 = -2;

    /// Returns the request's operation.
    pub fn op(&self) -> Op {
        match self {
            Self::Create(_) => Op::Create,
            Self::Delete(_) => Op::Delete,
            Self::Exists(_) => Op::Exists,
            Self::GetData(_) => Op::GetData,
            Self::SetData(_) => Op::SetData,
            Self::Children(_) => Op::Children,
            Self::Ping => Op::Ping,
            Self::Close => Op::Close,
        }
    }

    /// Appends the request with the ID `xid`.
    pub fn write(&self, xid: i32, out: &mut Vec<u8>) {
        xid.write(out);
        let op = self.op();
        let code = Op::ALL.iter().find(|(candidate, _)| *candidate == op);
        code.map_or(0, |(_, code)| *code).write(out);

        match self {
            Self::Create(request) => request.write(out),
            Self::Delete(request) => request.write(out),
            Self::SetData(request) => request.write(out),
            Self::Exists(request) | Self::GetData(request) | Self::Children(request) => {
                request.write(out)
            }
            Self::Ping | Self::Close => {}
        }
    }

    /// Decodes a packet into its request ID and request.
    ///
    /// # Errors
    ///
    /// Returns an error if the packet is malformed or its operation is not supported.
    pub fn decode(packet: &[u8]) -> Result<(i32, Self), DecodeError> {
        let mut reader = PacketReader::new(packet);
        let xid = i32::read(&mut reader)?;
        let code = i32::read(&mut reader)?;
        let Some((op, _)) = Op::ALL.iter().find(|(_, candidate)| *candidate == code) else {
            return Err(DecodeError::Operation { code });
        };

        let request = match op {
            Op::Create => Self::Create(Record::read(&mut reader)?),
            Op::Delete => Self::Delete(Record::read(&mut reader)?),
            Op::Exists => Self::Exists(Record::read(&mut reader)?),
            Op::Children => Self::Children(Record::read(&mut reader)?),
            Op::GetData => Self::GetData(Record::read(&mut reader)?),
            Op::SetData => Self::SetData(Record::read(&mut reader)?),
            Op::Ping => Self::Ping,
            Op::Close => Self::Close,
        };

        reader.expect_end()?;
        Ok((xid, request))
    }
}

/// A packet that a server sends on an established session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerPacket {
    /// A watched node has changed.
    Event(WatcherEvent),
    /// The header of a response. On success, [`Response::decode`] decodes its body.
    Reply(ReplyHeader),
}

impl ServerPacket {
    const EVENT_XID: i32 = -1;

    /// Decodes an event, or only the header of a response.
    ///
    /// # Errors
    ///
    /// Returns an error if the packet is malformed.
    pub fn decode(packet: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = PacketReader::new(packet);
        let header = ReplyHeader::read(&mut reader)?;
        if header.xid != Self::EVENT_XID {
            return Ok(Self::Reply(header));
        }
        let event = WatcherEvent::read(&mut reader)?;
        reader.expect_end()?;
        Ok(Self::Event(event))
    }

    /// Appends an event as a server sends it.
    pub fn write_event(event: &WatcherEvent, out: &mut Vec<u8>) {
        let header = ReplyHeader {
            xid: Self::EVENT_XID,
            zxid: -1,
            error: 0,
        };
        header.write(out);
        event.write(out);
    }
}

impl ReplyHeader {
    /// Returns the result code of the request.
    pub fn code(&self) -> ErrorCode {
        ErrorCode(self.error)
    }
}

/// The body of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The empty response to a delete, ping or close request.
    Done,
    /// Path of the created node.
    Created(String),
    /// Metadata of an existing node.
    Stat(Stat),
    /// Data of a node, with its metadata.
    Data(Buffer, Stat),
    /// Names of a node's children, with the node's metadata.
    Children(Vec<String>, Stat),
}

impl Response {
    /// Decodes the body of a response to the operation `op`.
    ///
    /// # Errors
    ///
    /// Returns an error if the packet is malformed.
    pub fn decode(op: Op, packet: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = PacketReader::new(packet);
        ReplyHeader::read(&mut reader)?;
        let response = match op {
            Op::Create => Self::Created(Record::read(&mut reader)?),
            Op::Exists | Op::SetData => Self::Stat(Record::read(&mut reader)?),
            Op::GetData => Self::Data(Record::read(&mut reader)?, Record::read(&mut reader)?),
            Op::Children => Self::Children(Record::read(&mut reader)?, Record::read(&mut reader)?),
            Op::Delete | Op::Ping | Op::Close => Self::Done,
        };
        reader.expect_end()?;
        Ok(response)
    }

    /// Appends the header and the body of the response.
    pub fn write(&self, header: &ReplyHeader, out: &mut Vec<u8>) {
        header.write(out);
        match self {
            Self::Done => {}
            Self::Created(path) => path.write(out),
            Self::Stat(stat) => stat.write(out),
            Self::Data(data, stat) => {
                data.write(out);
                stat.write(out);
            }
            Self::Children(names, stat) => {
                names.write(out);
                stat.write(out);
            }
        }
    }
}
