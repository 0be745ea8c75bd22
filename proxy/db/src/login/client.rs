//! Authentication of clients against the passwords in the proxy's configuration.

use std::net::IpAddr;

use diwan_mysql::auth::{CACHING_SHA2, NATIVE, SALT_BYTES, is_proved_by};
use diwan_mysql::{Capabilities, ChangeUser, Greeting, Login, ServerError};
use diwan_net::ServerTls;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Connection, LOGIN_WITHIN, LoginError, Side};
use crate::{Settings, User};

/// Packet that tells a [`CACHING_SHA2`] client that fast authentication succeeded.
const FAST: [u8; 2] = [1, 3];
/// Name of a client that must not receive the fast authentication packet. Connector/J treats
/// MariaDB's handshake as MySQL 5.5, which has no such packet, and misreads it. An OK packet alone
/// is sufficient. Source:
/// mysql/mysql-connector-j:src/main/protocol-impl/java/com/mysql/cj/protocol/a/NativeAuthenticationProvider.java
const WITHOUT_FAST: &[u8] = b"MySQL Connector/J";

/// Returns a random salt of printable ASCII characters, as servers generate it.
fn salt() -> [u8; SALT_BYTES] {
    let mut salt = [0; SALT_BYTES];
    // A constant salt would let an eavesdropper replay a login, so this must not continue.
    let filled = SystemRandom::new().fill(&mut salt);
    filled.expect("the system's random number generator has failed");
    salt.map(|byte| byte % 94 + 33)
}

/// Returns a copy of a server handshake with a fresh salt and an authentication plugin that the
/// proxy supports.
pub(crate) fn own_greeting(like: &Greeting, capabilities: u32) -> Greeting {
    Greeting {
        capabilities,
        salt: salt(),
        plugin: NATIVE.into(),
        ..like.clone()
    }
}

/// A client connection whose handshake response has been read.
pub(crate) struct Arrival {
    pub(crate) line: Connection,
    pub(crate) login: Login,
    /// Sequence number of the next packet.
    pub(crate) sequence: u8,
}

/// Sends the handshake to a client, and starts TLS if the client requests it.
pub(crate) async fn greet(
    mut client: TcpStream,
    greeting: &Greeting,
    tls: Option<&ServerTls>,
) -> Result<Arrival, LoginError> {
    let offered = if tls.is_some() { Capabilities::TLS } else { 0 };
    let greeting = Greeting {
        capabilities: greeting.capabilities | offered,
        ..greeting.clone()
    };
    let mut side = Side::new(&mut client, 0);
    side.write(&greeting.write()).await?;
    let mut answer = side.read().await?;
    let mut sequence = side.sequence;
    let line = match tls.filter(|_| Login::is_tls_wish(&answer)) {
        None => Connection::Plain(client),
        Some(tls) => {
            let secured = timeout(LOGIN_WITHIN, tls.accept(client)).await;
            let mut secured = secured.map_err(|_| LoginError::Late)??;
            let mut side = Side::new(&mut secured, sequence);
            answer = side.read().await?;
            sequence = side.sequence;
            Connection::Tls(Box::new(secured))
        }
    };
    let mut login = Login::read(&answer)?;
    // TLS applies only between the client and the proxy.
    login.capabilities &= !Capabilities::TLS;
    Ok(Arrival {
        line,
        login,
        sequence,
    })
}

fn allowed<'a>(
    settings: &'a Settings,
    name: &str,
    peer: IpAddr,
    (plugin, salt, proof): (&str, &[u8], &[u8]),
) -> Option<&'a User> {
    settings.users.iter().find(|user| {
        user.name == name
            && (user.host == "%"
                || user.host.parse() == Ok(peer)
                || (user.host == "localhost" && peer.is_loopback()))
            && is_proved_by(plugin, user.password.as_bytes(), salt, proof)
    })
}

fn denied(name: &str, peer: IpAddr, proof: &[u8]) -> ServerError {
    let has = if proof.is_empty() { "NO" } else { "YES" };
    let why = format!("Access denied for user '{name}'@'{peer}' (using password: {has})");
    ServerError::new(1045, b"28000", why)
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
/// [`NATIVE`]. Returns the plugin used and the client's proof.
async fn ask<S: AsyncRead + AsyncWrite + Unpin>(
    client: &mut Side<'_, S>,
    plugin: &[u8],
    salt: &[u8; SALT_BYTES],
) -> Result<(&'static str, Vec<u8>), LoginError> {
    let plugin = if plugin == CACHING_SHA2.as_bytes() {
        CACHING_SHA2
    } else {
        NATIVE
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
async fn judge<S: AsyncRead + AsyncWrite + Unpin>(
    settings: &Settings,
    client: &mut Side<'_, S>,
    (name, peer): (&[u8], IpAddr),
    salt: &[u8],
    (plugin, proof): (&str, Vec<u8>),
    attributes: &[u8],
) -> Result<User, LoginError> {
    let name = String::from_utf8_lossy(name);
    // Some clients send a single zero byte for an empty password.
    let proof = if proof == [0] { Vec::new() } else { proof };
    let Some(user) = allowed(settings, &name, peer, (plugin, salt, &proof)) else {
        return client.refuse(denied(&name, peer, &proof)).await;
    };
    // The proxy has the password, so full authentication is never needed.
    let reads_fast = !attributes
        .windows(WITHOUT_FAST.len())
        .any(|name| name == WITHOUT_FAST);
    if plugin == CACHING_SHA2 && !proof.is_empty() && reads_fast {
        client.write(&FAST).await?;
    }
    Ok(user.clone())
}

/// Authenticates a client from its handshake response. Sends the error packet on failure; the
/// caller sends the OK packet on success.
pub(crate) async fn admit<S: AsyncRead + AsyncWrite + Unpin>(
    settings: &Settings,
    client: &mut Side<'_, S>,
    peer: IpAddr,
    greeting: &Greeting,
    login: &Login,
) -> Result<User, LoginError> {
    let proved = if login.plugin.is_empty() || login.plugin == NATIVE.as_bytes() {
        (NATIVE, login.proof.clone())
    } else if login.plugin == CACHING_SHA2.as_bytes() && !login.proof.is_empty() {
        (CACHING_SHA2, login.proof.clone())
    } else {
        // MySQL's clients send no initial proof if the handshake names a plugin other than their
        // own.
        ask(client, &login.plugin, &greeting.salt).await?
    };
    judge(
        settings,
        client,
        (&login.user, peer),
        &greeting.salt,
        proved,
        &login.attributes,
    )
    .await
}

/// Authenticates `COM_CHANGE_USER`. Always requests a new proof, because clients differ in the salt
/// that they use for the first one.
pub(crate) async fn change_user<S: AsyncRead + AsyncWrite + Unpin>(
    settings: &Settings,
    client: &mut Side<'_, S>,
    peer: IpAddr,
    wish: &ChangeUser,
) -> Result<User, LoginError> {
    let salt = salt();
    let proved = ask(client, &wish.plugin, &salt).await?;
    let name = (&wish.user[..], peer);
    judge(settings, client, name, &salt, proved, &wish.attributes).await
}
