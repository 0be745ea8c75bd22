//! Relay mode for a single database. The proxy handles authentication and forwards everything else
//! unchanged.

use std::io;
use std::net::IpAddr;

use diwan_mysql::{Capabilities, ChangeUser, Commands, Greeting, Login, ServerError};
use diwan_net::ServerTls;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, join, split};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::login::{
    Arrival, Connection, LoginError, Side, admit, change_user, enter, enter_again, greet, greeted,
    own_greeting, set_session_variables,
};
use crate::quiet::{Traffic, has_transaction};
use crate::relay::{Passed, all, pump, pump_tls};
use crate::{DataSource, Settings};

/// Capabilities of the server that are not passed on to the client.
const LEFT_OUT: u32 = Capabilities::COMPRESS | Capabilities::TLS | Capabilities::ZSTD;

/// A client and its dedicated database connection.
pub(crate) struct Single {
    client: Connection,
    server: Connection,
    /// The server's handshake.
    greeting: Greeting,
}

/// Authenticates the client, then logs in to the database with the client's capabilities.
pub(crate) async fn enter_single(
    settings: &Settings,
    tls: Option<&ServerTls>,
    mut client: TcpStream,
    peer: IpAddr,
) -> Result<Single, LoginError> {
    let source = &settings.sources[0];
    let (stream, first) = match greeted(source).await {
        Ok(greeted) => greeted,
        Err(error) => {
            let error = away(source, &error);
            return Side::new(&mut client, 0).refuse(error).await;
        }
    };
    let Ok(mut greeting) = Greeting::read(&first) else {
        // The server sent an error such as "Too many connections", so forward it.
        Side::new(&mut client, 0).write(&first).await?;
        let why = format!("{} did not send a valid handshake", source.name);
        return Err(LoginError::Refused(why));
    };
    let own = own_greeting(&greeting, greeting.capabilities & !LEFT_OUT);
    let Arrival {
        mut line,
        login,
        sequence,
    } = greet(client, &own, tls).await?;
    let mut client = Side::new(&mut line, sequence);
    admit(settings, &mut client, peer, &own, &login).await?;
    let login = Login {
        database: database_there(settings, &login.database),
        ..login
    };
    let entered = async {
        let (mut server, done) = match enter(source, stream, &greeting, login.clone()).await {
            // This happens once after the server has started, because it then caches the password.
            Err(LoginError::NeedsTls) => {
                let secure = source.with_tls().ok_or(LoginError::NeedsTls)?;
                let (stream, first) = greeted(&secure).await?;
                greeting = Greeting::read(&first)?;
                enter(&secure, stream, &greeting, login).await?
            }
            entered => entered?,
        };
        let done = set_session_variables(source, &mut server, done).await?;
        Ok((server, done))
    };
    let (server, done) = match entered.await {
        Ok(entered) => entered,
        Err(LoginError::Server(error)) => return client.refuse(error).await,
        Err(error) => return client.refuse(away(source, &error)).await,
    };
    client.write(&done).await?;
    Ok(Single {
        client: line,
        server,
        greeting,
    })
}

/// Maps the logical database name to the name on the server. Other names are unchanged.
fn database_there(settings: &Settings, name: &[u8]) -> Vec<u8> {
    if name == settings.databases[0].name.as_bytes() {
        settings.sources[0].database.clone().into_bytes()
    } else {
        name.to_vec()
    }
}

fn away(source: &DataSource, error: &LoginError) -> ServerError {
    let why = format!("{} at {}: {error}", source.name, source.address);
    ServerError::new(1158, b"08S01", why)
}

impl Single {
    /// Relays traffic until one side disconnects, or until the proxy shuts down and the connection
    /// is idle.
    pub(crate) async fn run(
        self,
        settings: &Settings,
        peer: IpAddr,
        commands: &mut Commands,
        mut ending: watch::Receiver<bool>,
    ) -> Result<(), LoginError> {
        let greeting = self.greeting;
        let traffic = Traffic::default();
        traffic.server_speaks(&[]);
        let mut look_client = |bytes: &[u8]| {
            traffic.client_speaks();
            commands.look(bytes)
        };
        let look_server = |bytes: &[u8]| {
            traffic.server_speaks(bytes);
            all(bytes)
        };
        match (self.client, self.server) {
            (Connection::Plain(client), Connection::Plain(server)) => {
                let (mut client_half, mut to_client) = client.into_split();
                let (mut server_half, mut to_server) = server.into_split();
                loop {
                    let passed = tokio::select! {
                                            passed = pump(&mut client_half, &mut to_server, &mut look_client, &traffic) => passed?,
                                            passed = pump(&mut server_half, &mut to_client, look_server, &traffic) => passed?,
                                            () = traffic.over(&mut ending) => {
                                                let mut server = join(&mut server_half, &mut to_server);
                                                if has_transaction(&mut server, &mut to_client).await? {
                    continue;
                    } else {
                    return Ok(());
                    }
                                            }
                                        };
                    let Passed::ChangeOfUser(begun) = passed else {
                        return Ok(());
                    };
                    let client = (&begun[..], &mut client_half, &mut to_client);
                    let mut server = join(&mut server_half, &mut to_server);
                    Box::pin(change(settings, &greeting, peer, client, &mut server)).await?;
                }
            }
            (client, server) => {
                let (mut client_half, mut to_client) = split(client);
                let (mut server_half, mut to_server) = split(server);
                loop {
                    let passed = tokio::select! {
                                            passed = pump_tls(&mut client_half, &mut to_server, &mut look_client, &traffic) => passed?,
                                            passed = pump_tls(&mut server_half, &mut to_client, look_server, &traffic) => passed?,
                                            () = traffic.over(&mut ending) => {
                                                let mut server = join(&mut server_half, &mut to_server);
                                                if has_transaction(&mut server, &mut to_client).await? {
                    continue;
                    } else {
                    return Ok(());
                    }
                                            }
                                        };
                    let Passed::ChangeOfUser(begun) = passed else {
                        return Ok(());
                    };
                    let client = (&begun[..], &mut client_half, &mut to_client);
                    let mut server = join(&mut server_half, &mut to_server);
                    Box::pin(change(settings, &greeting, peer, client, &mut server)).await?;
                }
            }
        }
    }
}

/// Authenticates `COM_CHANGE_USER` against the proxy's users and starts a new database session.
/// `begun` holds the bytes of the command read so far.
async fn change(
    settings: &Settings,
    greeting: &Greeting,
    peer: IpAddr,
    (mut begun, from_client, to_client): (
        &[u8],
        &mut (impl AsyncRead + Unpin),
        &mut (impl AsyncWrite + Unpin),
    ),
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<(), LoginError> {
    let mut client = join((&mut begun).chain(from_client), to_client);
    let mut side = Side::new(&mut client, 0);
    let wish = ChangeUser::read(&side.read().await?)?;
    change_user(settings, &mut side, peer, &wish).await?;
    let source = &settings.sources[0];
    let wish = ChangeUser {
        database: database_there(settings, &wish.database),
        ..wish
    };
    let entered = async {
        let done = enter_again(source, server, greeting, &wish).await?;
        set_session_variables(source, server, done).await
    };
    let done = match entered.await {
        Ok(done) => done,
        Err(LoginError::Server(error)) => return side.refuse(error).await,
        Err(error) => return side.refuse(away(source, &error)).await,
    };
    side.write(&done).await?;
    if begun.is_empty() {
        Ok(())
    } else {
        // The client sent more data without waiting for the response, which violates the protocol.
        Err(io::Error::from(io::ErrorKind::InvalidData).into())
    }
}
