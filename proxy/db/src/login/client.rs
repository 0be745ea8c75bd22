//! Authentication of clients against the passwords in the proxy's configuration.

use std::net::IpAddr;

use diwan_core_net::ServerTls;
use diwan_wire_mysql::auth::{CACHING_SHA2, NATIVE_PASSWORD, SALT_BYTES, verify_auth_response};
use diwan_wire_mysql::{Capabilities, ChangeUser, Login, ServerError, ServerHandshake};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Connection, LOGIN_TIMEOUT, LoginChannel, LoginError};
use crate::{Settings, User};

/// Packet that tells a [`CACHING_SHA2`] client that fast authentication succeeded.
const FAST_AUTH_SUCCESS: [u8; 2] = [1, 3];
/// Name of a client that must not receive the fast authentication packet. Connector/J treats
/// MariaDB's handshake as MySQL 5.5, which has no such packet, and misreads it. An OK packet alone
/// is sufficient. Source:
/// mysql/mysql-connector-j:src/main/protocol-impl/java/com/mysql/cj/protocol/a/NativeAuthenticationProvider.java
const CLIENT_WITHOUT_FAST_AUTH: &[u8] = b"MySQL Connector/J";

/// Returns a random salt of printable ASCII characters, as servers generate it.
fn random_salt() -> [u8; SALT_BYTES] {
    let mut salt = [0; SALT_BYTES];
    // A constant salt would let an eavesdropper replay a login, so this must not continue.
    let filled = SystemRandom::new().fill(&mut salt);
    filled.expect("the system's random number generator has failed");
    salt.map(|byte| byte % 94 + 33)
}

/// Returns a copy of a server handshake with a fresh salt and an authentication plugin that the
/// proxy supports.
pub(crate) fn client_handshake(template: &ServerHandshake, capabilities: u32) -> ServerHandshake {
    ServerHandshake {
        capabilities,
        salt: random_salt(),
        plugin: NATIVE_PASSWORD.into(),
        ..template.clone()
    }
}

/// A client connection whose handshake response has been read.
pub(crate) struct ClientHandshake {
    pub(crate) connection: Connection,
    pub(crate) login: Login,
    /// Sequence number of the next packet.
    pub(crate) sequence: u8,
}

/// Sends the handshake to a client, and starts TLS if the client requests it.
pub(crate) async fn exchange_handshake(
    mut client: TcpStream,
    greeting: &ServerHandshake,
    tls: Option<&ServerTls>,
) -> Result<ClientHandshake, LoginError> {
    let offered = if tls.is_some() { Capabilities::TLS } else { 0 };
    let greeting = ServerHandshake {
        capabilities: greeting.capabilities | offered,
        ..greeting.clone()
    };

    let mut channel = LoginChannel::new(&mut client, 0);
    channel.write(&greeting.write()).await?;
    let mut response = channel.read().await?;
    let mut sequence = channel.sequence;

    let connection = match tls.filter(|_| Login::is_tls_request(&response)) {
        None => Connection::Plain(client),
        Some(tls) => {
            let mut secured = timeout(LOGIN_TIMEOUT, tls.accept(client))
                .await
                .map_err(|_| LoginError::Timeout)??;
            let mut channel = LoginChannel::new(&mut secured, sequence);
            response = channel.read().await?;
            sequence = channel.sequence;
            Connection::Tls(Box::new(secured))
        }
    };

    let mut login = Login::read(&response)?;
    // TLS applies only between the client and the proxy.
    login.capabilities &= !Capabilities::TLS;
    Ok(ClientHandshake {
        connection,
        login,
        sequence,
    })
}

fn find_authenticated_user<'a>(
    settings: &'a Settings,
    name: &str,
    peer: IpAddr,
    (plugin, salt, proof): (&str, &[u8], &[u8]),
) -> Option<&'a User> {
    settings.users.iter().find(|user| {
        user.name == name
            && user.may_connect_from(peer)
            && verify_auth_response(plugin, user.password.as_bytes(), salt, proof)
    })
}

fn access_denied(name: &str, peer: IpAddr, proof: &[u8]) -> ServerError {
    let used_password = if proof.is_empty() { "NO" } else { "YES" };
    let message =
        format!("Access denied for user '{name}'@'{peer}' (using password: {used_password})");
    ServerError::new(1045, b"28000", message)
}

/// Returns the error for a database that a user may not use.
pub(crate) fn database_denied(user: &User, database: &str) -> ServerError {
    let text = format!(
        "Access denied for user '{}'@'{}' to database '{database}'",
        user.name, user.host
    );
    ServerError::new(1044, b"42000", text)
}

/// Sends an authentication switch request with `salt`, for the client's plugin or else for
/// [`NATIVE_PASSWORD`]. Returns the plugin used and the client's proof.
async fn request_auth_switch<S: AsyncRead + AsyncWrite + Unpin>(
    client: &mut LoginChannel<'_, S>,
    plugin: &[u8],
    salt: &[u8; SALT_BYTES],
) -> Result<(&'static str, Vec<u8>), LoginError> {
    let plugin = if plugin == CACHING_SHA2.as_bytes() {
        CACHING_SHA2
    } else {
        NATIVE_PASSWORD
    };

    let mut switch = vec![0xfe];
    switch.extend_from_slice(plugin.as_bytes());
    switch.push(0);
    switch.extend_from_slice(salt);
    switch.push(0);

    client.write(&switch).await?;
    Ok((plugin, client.read().await?))
}

/// Verifies a password proof. Sends the error packet on failure; the caller sends the OK packet on
/// success.
async fn verify_proof<S: AsyncRead + AsyncWrite + Unpin>(
    settings: &Settings,
    client: &mut LoginChannel<'_, S>,
    (name, peer): (&[u8], IpAddr),
    salt: &[u8],
    (plugin, proof): (&str, Vec<u8>),
    attributes: &[u8],
) -> Result<User, LoginError> {
    let name = String::from_utf8_lossy(name);
    // Some clients send a single zero byte for an empty password.
    let proof = if proof == [0] { Vec::new() } else { proof };
    let Some(user) = find_authenticated_user(settings, &name, peer, (plugin, salt, &proof)) else {
        return client.reject(access_denied(&name, peer, &proof)).await;
    };

    // The proxy has the password, so full authentication is never needed.
    let accepts_fast_auth = !attributes
        .windows(CLIENT_WITHOUT_FAST_AUTH.len())
        .any(|name| name == CLIENT_WITHOUT_FAST_AUTH);
    if plugin == CACHING_SHA2 && !proof.is_empty() && accepts_fast_auth {
        client.write(&FAST_AUTH_SUCCESS).await?;
    }
    Ok(user.clone())
}

/// Authenticates a client from its handshake response. Sends the error packet on failure; the
/// caller sends the OK packet on success.
pub(crate) async fn authenticate_client<S: AsyncRead + AsyncWrite + Unpin>(
    settings: &Settings,
    client: &mut LoginChannel<'_, S>,
    peer: IpAddr,
    greeting: &ServerHandshake,
    login: &Login,
) -> Result<User, LoginError> {
    let credentials = if login.plugin.is_empty() || login.plugin == NATIVE_PASSWORD.as_bytes() {
        (NATIVE_PASSWORD, login.auth_response.clone())
    } else if login.plugin == CACHING_SHA2.as_bytes() && !login.auth_response.is_empty() {
        (CACHING_SHA2, login.auth_response.clone())
    } else {
        // MySQL's clients send no initial proof if the handshake names a plugin other than their
        // own.
        request_auth_switch(client, &login.plugin, &greeting.salt).await?
    };

    verify_proof(
        settings,
        client,
        (&login.user, peer),
        &greeting.salt,
        credentials,
        &login.attributes,
    )
    .await
}

/// Authenticates `COM_CHANGE_USER`. Always requests a new proof, because clients differ in the salt
/// that they use for the first one.
pub(crate) async fn authenticate_change_user<S: AsyncRead + AsyncWrite + Unpin>(
    settings: &Settings,
    client: &mut LoginChannel<'_, S>,
    peer: IpAddr,
    request: &ChangeUser,
) -> Result<User, LoginError> {
    let salt = random_salt();
    let credentials = request_auth_switch(client, &request.plugin, &salt).await?;
    let name = (&request.user[..], peer);
    verify_proof(
        settings,
        client,
        name,
        &salt,
        credentials,
        &request.attributes,
    )
    .await
}
