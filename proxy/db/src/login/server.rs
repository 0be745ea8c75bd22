//! Authentication of the proxy to databases.

use std::time::Duration;

use diwan_wire_mysql::auth::compute_auth_response;
use diwan_wire_mysql::rsa::{PublicKey, SEED_BYTES};
use diwan_wire_mysql::{
    AuthReply, Capabilities, ChangeUser, Command, Login, ServerError, ServerHandshake,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Connection, LoginChannel, LoginError, configure_socket};
use crate::{DataSource, ServerKey};

/// `caching_sha2_password` status for successful fast authentication. The next constant is the
/// request for the full password.
const FAST_AUTH_SUCCESS: [u8; 1] = [3];
const FULL_AUTH_REQUIRED: [u8; 1] = [4];
/// Request for the server's public key, with which the password is encrypted.
const REQUEST_PUBLIC_KEY: u8 = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to a data source and returns the stream and the server's first packet.
pub(crate) async fn connect_and_read_handshake(
    source: &DataSource,
) -> Result<(TcpStream, Vec<u8>), LoginError> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&source.address)).await;
    let mut stream = connected.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))?;
    configure_socket(&stream)?;
    let first_packet = LoginChannel::new(&mut stream, 0).read().await?;
    Ok((stream, first_packet))
}

/// Starts TLS if it is configured and logs in. Returns the connection and the server's OK packet.
///
/// # Errors
///
/// Returns [`LoginError::Server`] if the server rejects the login.
pub(crate) async fn log_in_to_server(
    source: &DataSource,
    mut stream: TcpStream,
    greeting: &ServerHandshake,
    mut login: Login,
) -> Result<(Connection, Vec<u8>), LoginError> {
    let Some(tls) = &source.tls else {
        let mut channel = LoginChannel::new(&mut stream, 1);
        let ok_packet = send_credentials(source, &mut channel, greeting, login).await?;
        return Ok((Connection::Plain(stream), ok_packet));
    };

    if greeting.capabilities & Capabilities::TLS == 0 {
        return Err(LoginError::Rejected(format!(
            "{} does not support TLS",
            source.name
        )));
    }

    login.capabilities |= Capabilities::TLS;
    let mut channel = LoginChannel::new(&mut stream, 1);
    channel.write(&login.write_tls_request()).await?;

    let mut secured = timeout(CONNECT_TIMEOUT, tls.connect(stream))
        .await
        .map_err(|_| LoginError::Timeout)??;
    let mut channel = LoginChannel::new(&mut secured, 2);
    let ok_packet = send_credentials(source, &mut channel, greeting, login).await?;
    Ok((Connection::Tls(Box::new(secured)), ok_packet))
}

async fn send_credentials<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    server: &mut LoginChannel<'_, S>,
    greeting: &ServerHandshake,
    login: Login,
) -> Result<Vec<u8>, LoginError> {
    let proof = compute_auth_response(&greeting.plugin, source.password.as_bytes(), &greeting.salt);
    let is_secure = login.capabilities & Capabilities::TLS != 0;
    let login = Login {
        user: source.user.clone().into_bytes(),
        // The proof is empty for an unsupported plugin; the server may then switch to another one.
        auth_response: proof.unwrap_or_default(),
        plugin: greeting.plugin.clone(),
        ..login
    };

    server.write(&login.write()).await?;
    run_auth_exchange(source, server, &greeting.salt, is_secure).await
}

/// Starts a new session as the same user with `COM_CHANGE_USER`, using the given database and
/// character set. Returns the server's OK packet.
///
/// # Errors
///
/// Returns [`LoginError::Server`] if the server rejects the login.
pub(crate) async fn log_in_again<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    stream: &mut S,
    greeting: &ServerHandshake,
    request: &ChangeUser,
) -> Result<Vec<u8>, LoginError> {
    let proof = compute_auth_response(&greeting.plugin, source.password.as_bytes(), &greeting.salt);
    let request = ChangeUser {
        user: source.user.clone().into_bytes(),
        ..request.clone()
    };

    let mut server = LoginChannel::new(stream, 0);
    let payload = request.write(&proof.unwrap_or_default(), &greeting.plugin);
    server.write(&payload).await?;
    run_auth_exchange(source, &mut server, &greeting.salt, source.tls.is_some()).await
}

/// Sets the session variables of a data source's URL on a relayed connection. Returns the OK packet
/// for the client, which is `logged_in` if there are no variables.
pub(crate) async fn set_session_variables<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    stream: &mut S,
    logged_in: Vec<u8>,
) -> Result<Vec<u8>, LoginError> {
    if source.session_variables.is_empty() {
        return Ok(logged_in);
    }

    let mut server = LoginChannel::new(stream, 0);
    server
        .write(
            &[
                &[Command::QUERY],
                &b"SET "[..],
                source.session_variables.as_bytes(),
            ]
            .concat(),
        )
        .await?;
    let response = server.read().await?;
    ServerError::read(&response).map_or(Ok(response), |error| Err(error.into()))
}

/// Responds to the server's authentication requests until it accepts or rejects the login.
/// Returns the server's OK packet. `is_secure` is true if the connection uses TLS.
async fn run_auth_exchange<S: AsyncRead + AsyncWrite + Unpin>(
    source: &DataSource,
    server: &mut LoginChannel<'_, S>,
    salt: &[u8],
    is_secure: bool,
) -> Result<Vec<u8>, LoginError> {
    // Name the data source: the proxy's own credentials failed, not the client's.
    let login_error = |reason: &str| {
        let text = format!("{}: {reason}", source.name);
        LoginError::Server(ServerError::new(1045, b"28000", text))
    };
    let unsupported_plugin = |plugin: &[u8]| {
        let plugin = String::from_utf8_lossy(plugin);
        login_error(&format!(
            "the server requested an unsupported authentication plugin: {plugin}"
        ))
    };

    let password = source.password.as_bytes();
    let mut salt = salt.to_vec();
    let mut is_key_requested = false;

    loop {
        let payload = server.read().await?;
        match AuthReply::read(&payload)? {
            AuthReply::Ok => return Ok(payload),
            // 1045 is `ER_ACCESS_DENIED_ERROR`.
            AuthReply::Error(1045, reason) => return Err(login_error(&reason)),
            AuthReply::Error(..) => return Err(ServerError::read(&payload)?.into()),
            AuthReply::Switch {
                plugin,
                salt: new_salt,
            } => {
                let proof = compute_auth_response(&plugin, password, &new_salt)
                    .ok_or_else(|| unsupported_plugin(&plugin))?;
                salt = new_salt;
                server.write(&proof).await?;
            }
            // The remaining arms implement `caching_sha2_password`. After a successful fast
            // authentication, the OK packet follows.
            AuthReply::More(more) if more == FAST_AUTH_SUCCESS => {}
            // A full authentication needs the password itself: in clear text over TLS, and
            // otherwise encrypted with the server's RSA key.
            AuthReply::More(more) if more == FULL_AUTH_REQUIRED && is_secure => {
                let mut clear = password.to_vec();
                clear.push(0);
                server.write(&clear).await?;
            }
            AuthReply::More(more) if more == FULL_AUTH_REQUIRED => match &source.server_key {
                ServerKey::Known(key) => {
                    server.write(&encrypt_password(source, key, &salt)?).await?
                }
                ServerKey::Asked => {
                    is_key_requested = true;
                    server.write(&[REQUEST_PUBLIC_KEY]).await?;
                }
                ServerKey::Unknown if source.allows_tls => return Err(LoginError::NeedsTls),
                ServerKey::Unknown => {
                    return Err(login_error(
                        "the server has not cached this password and accepts it only over TLS \
                         or RSA-encrypted; add sslMode=REQUIRED to the url to enable TLS, or \
                         allowPublicKeyRetrieval=true to request the server's public key",
                    ));
                }
            },
            AuthReply::More(pem) if std::mem::take(&mut is_key_requested) => {
                let key = PublicKey::read(&pem).map_err(|error| {
                    login_error(&format!("the server's public key is invalid: {error}"))
                })?;
                server
                    .write(&encrypt_password(source, &key, &salt)?)
                    .await?;
            }
            AuthReply::More(_) => {
                return Err(login_error(
                    "the server sent an unexpected authentication request",
                ));
            }
        }
    }
}

fn encrypt_password(
    source: &DataSource,
    key: &PublicKey,
    salt: &[u8],
) -> Result<Vec<u8>, LoginError> {
    let mut seed = [0; SEED_BYTES];
    let is_random = SystemRandom::new().fill(&mut seed).is_ok();
    let encrypted = key.encrypt(source.password.as_bytes(), salt, &seed);
    encrypted.filter(|_| is_random).ok_or_else(|| {
        let reason = "cannot encrypt the password with the server's public key";
        LoginError::Rejected(format!("{}: {reason}", source.name))
    })
}

#[cfg(test)]
mod tests {
    use diwan_wire_mysql::auth::CACHING_SHA2;
    use tokio::io::duplex;

    use super::*;

    /// Mock of a MySQL 8 server that has not cached the password. The encryption itself is tested
    /// in `diwan_wire_mysql::rsa`.
    async fn mock_mysql_server(mut stream: tokio::io::DuplexStream, pem: &[u8]) -> Vec<Vec<u8>> {
        let mut channel = LoginChannel::new(&mut stream, 1);
        let mut received = vec![channel.read().await.unwrap()];

        channel.write(&[1, 4]).await.unwrap();
        let mut packet = channel.read().await.unwrap();
        if packet == [REQUEST_PUBLIC_KEY] {
            channel.write(&[&[1], pem].concat()).await.unwrap();
            received.push(packet);
            packet = channel.read().await.unwrap();
        }

        received.push(packet);
        channel.write(&[0, 0, 0, 2, 0, 0, 0]).await.unwrap();
        received
    }

    #[tokio::test]
    async fn password_is_sent_rsa_encrypted_or_not_at_all() {
        let pem = b"-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA7kloIN6hszaIHxnJ3KFh
xzG43x30xzTtf9AklZKu2g4KarRweifnna6eXBoHUcqz4mzmvlU3YTCu0MnvWk4v
Qttc1XZTHqOLzOVjzagEAN4rzlOpvuqGoALH0nGPe4B+VPaFxm2YVpIlYeaj4nY1
S4f1iNckI2mQSNQ27zsS5OJOGDNB9i+KCe+qDb5+38U4m2pvZqBPrsGGE7RWzlZr
/D0OEm/gW0+Kb0Ygof7GPeil8DGBbUDkUFcU9tZApYSgAe0WAM9iciwXKKA8sXlc
Y8W2VrSGMqMXGLxrIabolyFX69LtZQWUxMh92vy3gOcwjBwhiSGjKTnz+k9P7cED
OQIDAQAB
-----END PUBLIC KEY-----
";

        let key = PublicKey::read(pem).unwrap();
        for (server_key, packets) in [
            (ServerKey::Asked, 3),
            (ServerKey::Known(key), 2),
            (ServerKey::Unknown, 0),
        ] {
            let source = DataSource {
                name: "ds_0".into(),
                address: String::new(),
                database: String::new(),
                user: "app".into(),
                password: "secret".into(),
                tls: None,
                server_key,
                connections_max: 1,
                allows_tls: false,
                session_variables: String::new(),
                is_replica: false,
                shard: String::new(),
            };

            let greeting = ServerHandshake {
                version: b"8.4.0".to_vec(),
                connection: 1,
                capabilities: u32::MAX,
                charset: 45,
                status: 2,
                extended_capabilities: 0,
                salt: [b'x'; 20],
                plugin: CACHING_SHA2.into(),
            };

            let (mut proxy_end, server_end) = duplex(4096);
            let served = tokio::spawn(mock_mysql_server(server_end, pem));
            let mut channel = LoginChannel::new(&mut proxy_end, 1);
            let result = send_credentials(&source, &mut channel, &greeting, Login::default()).await;

            if packets == 0 {
                let reason = result.unwrap_err().to_string();
                assert!(reason.contains("allowPublicKeyRetrieval"), "{reason}");
                continue;
            }
            assert_eq!(result.unwrap()[0], 0);
            let received = served.await.unwrap();
            assert_eq!(
                (received.len(), received[packets - 1].len()),
                (packets, 256)
            );
        }
    }
}
