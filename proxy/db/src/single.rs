//! A client of the only database: what it says goes there as it is, but for who it is.

use std::io;
use std::net::IpAddr;

use diwan_mysql::{Capabilities, ChangeUser, Commands, Greeting, Login, ServerError};
use diwan_net::ServerTls;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, join, split};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::login::{
    Arrival, Connection, LoginError, Side, admit, change_user, enter, enter_again, greet, greeted,
    own_greeting,
};
use crate::quiet::{Traffic, has_transaction};
use crate::relay::{Passed, all, pump, pump_tls};
use crate::{DataSource, Settings};

/// What is not relayed.
const LEFT_OUT: u32 = Capabilities::COMPRESS | Capabilities::TLS | Capabilities::ZSTD;

/// A client, and the connection that it has to the database.
pub(crate) struct Single {
    client: Connection,
    server: Connection,
    /// The server's.
    greeting: Greeting,
}

/// The client is in, and so is the proxy, with what the client can do: what follows is for the database.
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
    let Ok(greeting) = Greeting::read(&first) else {
        // It has no room, say.
        Side::new(&mut client, 0).write(&first).await?;
        let why = format!("{} does not greet", source.name);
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
    let (server, done) = match enter(source, stream, &greeting, login).await {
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

/// What the database calls a database of the client's.
fn database_there(settings: &Settings, name: &[u8]) -> Vec<u8> {
    if name == settings.database.as_bytes() {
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
    /// Passes everything on until one side has nothing more to say, or the proxy ends and nothing is under way.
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

/// The client becomes another of the proxy's users, and its session in the database a new one. `begun`: what has come of its command.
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
    let done = match enter_again(source, server, greeting, &wish).await {
        Ok(done) => done,
        Err(LoginError::Server(error)) => return side.refuse(error).await,
        Err(error) => return side.refuse(away(source, &error)).await,
    };
    side.write(&done).await?;
    if begun.is_empty() {
        Ok(())
    } else {
        // It has not waited for an answer, which no client does here.
        Err(io::Error::from(io::ErrorKind::InvalidData).into())
    }
}
