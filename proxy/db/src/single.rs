//! Relay mode for a single database. The proxy handles authentication and forwards everything else
//! unchanged.

use std::io;
use std::net::IpAddr;

use diwan_core_net::ServerTls;
use diwan_wire_mysql::{
    Capabilities, ChangeUser, CommandScanner, Login, ServerError, ServerHandshake,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, join, split};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::login::{
    ClientHandshake, Connection, LoginChannel, LoginError, authenticate_change_user,
    authenticate_client, client_handshake, connect_and_read_handshake, exchange_handshake,
    log_in_again, log_in_to_server, set_session_variables,
};
use crate::relay::{RelayOutcome, forward_all, relay_plain, relay_tls};
use crate::relay_idle::{RelayTraffic, has_transaction};
use crate::{DataSource, Settings};

/// Capabilities of the server that are not passed on to the client.
const UNSUPPORTED_CAPABILITIES: u32 =
    Capabilities::COMPRESS | Capabilities::TLS | Capabilities::ZSTD;

/// A client and its dedicated database connection.
pub(crate) struct RelayedConnection {
    client: Connection,
    server: Connection,
    /// The server's handshake.
    greeting: ServerHandshake,
}

/// Authenticates the client, then logs in to the database with the client's capabilities.
pub(crate) async fn log_in_relayed(
    settings: &Settings,
    tls: Option<&ServerTls>,
    mut client: TcpStream,
    peer: IpAddr,
) -> Result<RelayedConnection, LoginError> {
    let source = &settings.sources[0];
    // Connect to the database first, because the proxy's handshake is based on the server's.
    let (stream, first_packet) = match connect_and_read_handshake(source).await {
        Ok(connected) => connected,
        Err(error) => {
            let error = unreachable_error(source, &error);
            return LoginChannel::new(&mut client, 0).reject(error).await;
        }
    };

    let Ok(mut greeting) = ServerHandshake::read(&first_packet) else {
        // The server sent an error such as "Too many connections", so forward it.
        LoginChannel::new(&mut client, 0)
            .write(&first_packet)
            .await?;
        let reason = format!("{} did not send a valid handshake", source.name);
        return Err(LoginError::Rejected(reason));
    };

    let proxy_handshake =
        client_handshake(&greeting, greeting.capabilities & !UNSUPPORTED_CAPABILITIES);
    let ClientHandshake {
        mut connection,
        login,
        sequence,
    } = exchange_handshake(client, &proxy_handshake, tls).await?;
    let mut client = LoginChannel::new(&mut connection, sequence);
    authenticate_client(settings, &mut client, peer, &proxy_handshake, &login).await?;

    let login = Login {
        database: physical_database_name(settings, &login.database),
        ..login
    };
    let logged_in = async {
        let (mut server, ok_packet) =
            match log_in_to_server(source, stream, &greeting, login.clone()).await {
                // This happens once after the server has started, because it then caches the
                // password.
                Err(LoginError::NeedsTls) => {
                    let tls_source = source.with_tls().ok_or(LoginError::NeedsTls)?;
                    let (stream, first_packet) = connect_and_read_handshake(&tls_source).await?;
                    greeting = ServerHandshake::read(&first_packet)?;
                    log_in_to_server(&tls_source, stream, &greeting, login).await?
                }
                logged_in => logged_in?,
            };
        let ok_packet = set_session_variables(source, &mut server, ok_packet).await?;
        Ok((server, ok_packet))
    };

    let (server, ok_packet) = match logged_in.await {
        Ok(logged_in) => logged_in,
        Err(LoginError::Server(error)) => return client.reject(error).await,
        Err(error) => return client.reject(unreachable_error(source, &error)).await,
    };
    client.write(&ok_packet).await?;
    Ok(RelayedConnection {
        client: connection,
        server,
        greeting,
    })
}

/// Maps the logical database name to the name on the server. Other names are unchanged.
fn physical_database_name(settings: &Settings, name: &[u8]) -> Vec<u8> {
    if name == settings.databases[0].name.as_bytes() {
        settings.sources[0].database.clone().into_bytes()
    } else {
        name.to_vec()
    }
}

fn unreachable_error(source: &DataSource, error: &LoginError) -> ServerError {
    let reason = format!("{} at {}: {error}", source.name, source.address);
    ServerError::new(1158, b"08S01", reason)
}

impl RelayedConnection {
    /// Relays traffic until one side disconnects, or until the proxy shuts down and the connection
    /// is idle.
    pub(crate) async fn run(
        self,
        settings: &Settings,
        peer: IpAddr,
        commands: &mut CommandScanner,
        mut shutdown: watch::Receiver<bool>,
    ) -> Result<(), LoginError> {
        let greeting = self.greeting;
        let traffic = RelayTraffic::default();
        // Start in the state after a response, because the login has ended with one.
        traffic.record_server_data(&[]);

        let mut inspect_client = |bytes: &[u8]| {
            traffic.record_client_data();
            commands.scan(bytes)
        };
        let inspect_server = |bytes: &[u8]| {
            traffic.record_server_data(bytes);
            forward_all(bytes)
        };

        // The two arms differ only in the relay function. Plain sockets have a faster one.
        match (self.client, self.server) {
            (Connection::Plain(client), Connection::Plain(server)) => {
                let (mut client_half, mut to_client) = client.into_split();
                let (mut server_half, mut to_server) = server.into_split();
                loop {
                    let outcome = tokio::select! {
                                            outcome = relay_plain(&mut client_half, &mut to_server, &mut inspect_client, &traffic) => outcome?,
                                            outcome = relay_plain(&mut server_half, &mut to_client, inspect_server, &traffic) => outcome?,
                                            // During a shutdown, an idle connection stays open only
                                            // to finish its transaction.
                                            () = traffic.wait_for_idle_shutdown(&mut shutdown) => {
                                                let mut server = join(&mut server_half, &mut to_server);
                                                if has_transaction(&mut server, &mut to_client).await? {
                    continue;
                    } else {
                    return Ok(());
                    }
                                            }
                                        };

                    let RelayOutcome::ChangeOfUser(command_start) = outcome else {
                        return Ok(());
                    };
                    let client = (&command_start[..], &mut client_half, &mut to_client);
                    let mut server = join(&mut server_half, &mut to_server);
                    Box::pin(relay_change_user(
                        settings,
                        &greeting,
                        peer,
                        client,
                        &mut server,
                    ))
                    .await?;
                }
            }
            (client, server) => {
                let (mut client_half, mut to_client) = split(client);
                let (mut server_half, mut to_server) = split(server);
                loop {
                    let outcome = tokio::select! {
                                            outcome = relay_tls(&mut client_half, &mut to_server, &mut inspect_client, &traffic) => outcome?,
                                            outcome = relay_tls(&mut server_half, &mut to_client, inspect_server, &traffic) => outcome?,
                                            () = traffic.wait_for_idle_shutdown(&mut shutdown) => {
                                                let mut server = join(&mut server_half, &mut to_server);
                                                if has_transaction(&mut server, &mut to_client).await? {
                    continue;
                    } else {
                    return Ok(());
                    }
                                            }
                                        };

                    let RelayOutcome::ChangeOfUser(command_start) = outcome else {
                        return Ok(());
                    };
                    let client = (&command_start[..], &mut client_half, &mut to_client);
                    let mut server = join(&mut server_half, &mut to_server);
                    Box::pin(relay_change_user(
                        settings,
                        &greeting,
                        peer,
                        client,
                        &mut server,
                    ))
                    .await?;
                }
            }
        }
    }
}

/// Authenticates `COM_CHANGE_USER` against the proxy's users and starts a new database session.
/// `command_start` holds the bytes of the command read so far.
async fn relay_change_user(
    settings: &Settings,
    greeting: &ServerHandshake,
    peer: IpAddr,
    (mut command_start, from_client, to_client): (
        &[u8],
        &mut (impl AsyncRead + Unpin),
        &mut (impl AsyncWrite + Unpin),
    ),
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<(), LoginError> {
    let mut client = join((&mut command_start).chain(from_client), to_client);
    let mut channel = LoginChannel::new(&mut client, 0);
    let request = ChangeUser::read(&channel.read().await?)?;
    authenticate_change_user(settings, &mut channel, peer, &request).await?;

    let source = &settings.sources[0];
    let request = ChangeUser {
        database: physical_database_name(settings, &request.database),
        ..request
    };
    let logged_in = async {
        let ok_packet = log_in_again(source, server, greeting, &request).await?;
        set_session_variables(source, server, ok_packet).await
    };

    let ok_packet = match logged_in.await {
        Ok(ok_packet) => ok_packet,
        Err(LoginError::Server(error)) => return channel.reject(error).await,
        Err(error) => return channel.reject(unreachable_error(source, &error)).await,
    };
    channel.write(&ok_packet).await?;

    if command_start.is_empty() {
        Ok(())
    } else {
        // The client sent more data without waiting for the response, which violates the protocol.
        Err(io::Error::from(io::ErrorKind::InvalidData).into())
    }
}
