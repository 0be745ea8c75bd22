//! A database's URL with its login, as an operator writes it on the command line.

use percent_encoding::percent_decode_str;

pub struct MySqlUrl {
    pub user: String,
    pub password: String,
    /// `HOST:PORT/DATABASE`, which is safe to print. The port and the database may be missing.
    pub location: String,
    /// The options of Connector/J, such as `sslMode`.
    pub options: String,
}

impl MySqlUrl {
    /// Parses `mysql://USER:PASSWORD@HOST:PORT/DATABASE?OPTIONS`, or returns `None` for another
    /// scheme. `mariadb://` and JDBC URLs are also accepted, and the login can be in the options.
    pub fn parse(url: &str) -> Option<Self> {
        let without_jdbc = url.strip_prefix("jdbc:").unwrap_or(url);
        let url = without_jdbc
            .strip_prefix("mysql://")
            .or(without_jdbc.strip_prefix("mariadb://"))?;

        // A password may contain `/`, `?` and `@`, and an option may contain `@`.
        let query = url
            .match_indices('?')
            .map(|(index, _)| index)
            .find(|index| {
                let location = url[..*index].rsplit('@').next().unwrap_or_default();
                let address = location.split_once('/').map(|(address, _)| address);
                address.is_some_and(is_address) || !url[*index..].contains('@')
            });
        let (url, options) = query.map_or((url, ""), |index| (&url[..index], &url[index + 1..]));

        let option = |name: &str| options.split('&').find_map(|pair| pair.strip_prefix(name));
        let (login, location) = url.rsplit_once('@').unwrap_or(("", url));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();

        Some(Self {
            user: decode(option("user=").unwrap_or(user)),
            password: decode(option("password=").unwrap_or(password)),
            location: location.trim_end_matches('/').to_owned(),
            options: options.to_owned(),
        })
    }
}

/// Distinguishes `HOST:PORT` from `USER:PASSWORD`.
fn is_address(text: &str) -> bool {
    let port = text.rsplit_once(':').map(|(_, port)| port);
    text.ends_with(']') || port.is_none_or(|port| port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_location_never_contains_the_password() {
        for (url, user, password, location) in [
            ("ann:s%2F@db:3307/jobs", "ann", "s/", "db:3307/jobs"),
            (
                "ann:a@b?c@db/jobs?sslMode=REQUIRED",
                "ann",
                "a@b?c",
                "db/jobs",
            ),
            ("ann:a/b?c@db/jobs", "ann", "a/b?c", "db/jobs"),
            ("db/jobs?user=ann&password=a@b", "ann", "a@b", "db/jobs"),
            ("ann@db", "ann", "", "db"),
        ] {
            let url = MySqlUrl::parse(&format!("mysql://{url}")).unwrap();
            assert_eq!(
                (&*url.user, &*url.password, &*url.location),
                (user, password, location)
            );
        }
    }
}
