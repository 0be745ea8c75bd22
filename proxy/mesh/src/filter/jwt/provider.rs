use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use diwan_core_jwt::VerifyError;
use jsonwebtoken::errors::ErrorKind;
use serde_json::Value as Json;

use super::keys::KeySource;
use crate::cluster::Clusters;
use crate::config::Section;
use crate::request::{Request, cookie_value};
use crate::route::HeaderOptions;

/// An issuer of tokens, with the locations in a request at which its tokens appear.
#[derive(Debug)]
pub(super) struct Provider {
    pub(super) name: String,
    issuer: Option<String>,
    audiences: Vec<String>,
    keys: KeySource,
    locations: Vec<TokenLocation>,
    /// Whether the header with the token is forwarded to the host.
    forward: bool,
    payload_header: Option<String>,
    /// Header names, each with the claim that supplies its value.
    claim_headers: Vec<(String, String)>,
    clock_skew_seconds: u64,
}

#[derive(Debug)]
enum TokenLocation {
    Header { name: String, prefix: String },
    Parameter(String),
    Cookie(String),
}

/// A token in a request, with the header that carried it.
pub(super) struct Token {
    text: String,
    header: Option<String>,
}

/// The effects of the tokens that have been verified.
#[derive(Default)]
pub(super) struct Verified {
    pub(super) edits: HeaderOptions,
    pub(super) claims: Vec<Json>,
}

/// The reason for a rejection. The messages are Envoy's, because clients match on them.
#[derive(Debug, thiserror::Error)]
pub(super) enum TokenError {
    #[error("Jwt is missing")]
    Missing,
    #[error("Jwt issuer is not configured")]
    Issuer,
    #[error("Jwt is not in the form of Header.Payload.Signature")]
    Malformed,
    #[error("Jwt is expired")]
    Expired,
    #[error("Jwt not yet valid")]
    Immature,
    #[error("Audiences in Jwt are not allowed")]
    Audience,
    #[error("Jwks remote fetch is failed")]
    NoKeys,
    #[error("Jwt verification fails")]
    Invalid,
}

impl TokenError {
    /// Returns the more informative of the errors of two providers.
    pub(super) fn most_specific(self, other: Self) -> Self {
        match (&self, &other) {
            (_, Self::Missing) => self,
            (Self::Missing | Self::Issuer, _) => other,
            _ => self,
        }
    }
}

impl Provider {
    /// Parses a provider: where its tokens are found, how they are verified, and which of their
    /// claims become headers. The keys and their defaults are those of Envoy's `JwtProvider`.
    pub(super) fn read(name: &str, section: &Section<'_>, clusters: &Clusters) -> Option<Self> {
        let strings = |key| {
            section
                .strings(section.key_spelling(key))
                .into_iter()
                .map(str::to_owned)
        };

        let header_sections = section.sections(section.key_spelling("from_headers"));
        let headers = header_sections.iter().filter_map(|header| {
            let prefix = header
                .text(header.key_spelling("value_prefix"))
                .unwrap_or_default()
                .to_owned();
            Some(TokenLocation::Header {
                name: header.required_text("name")?.to_owned(),
                prefix,
            })
        });

        let other_locations = strings("from_params")
            .map(TokenLocation::Parameter)
            .chain(strings("from_cookies").map(TokenLocation::Cookie));
        let mut locations: Vec<_> = headers.chain(other_locations).collect();
        if locations.is_empty() {
            let header = TokenLocation::Header {
                name: "authorization".to_owned(),
                prefix: "Bearer ".to_owned(),
            };
            locations = vec![header, TokenLocation::Parameter("access_token".to_owned())];
        }

        let claim_sections = section.sections(section.key_spelling("claim_to_headers"));
        let claims = claim_sections.iter().filter_map(|claim| {
            let text = |key| {
                claim
                    .required_text(claim.key_spelling(key))
                    .map(str::to_owned)
            };
            Some((text("header_name")?, text("claim_name")?))
        });

        Some(Self {
            name: name.to_owned(),
            issuer: section.text("issuer").map(str::to_owned),
            audiences: strings("audiences").collect(),
            locations,
            forward: section.flag("forward"),
            payload_header: section
                .text(section.key_spelling("forward_payload_header"))
                .map(str::to_owned),
            claim_headers: claims.collect(),
            clock_skew_seconds: section
                .number::<u32>(section.key_spelling("clock_skew_seconds"))
                .unwrap_or(60)
                .into(),
            keys: KeySource::read(section, clusters)?,
        })
    }

    /// Returns the names of the headers that the provider sets from a token.
    pub(super) fn output_headers(&self) -> impl Iterator<Item = &String> {
        self.payload_header
            .iter()
            .chain(self.claim_headers.iter().map(|(header, _)| header))
    }

    pub(super) fn reads_header(&self, header: &[u8]) -> bool {
        self.locations.iter().any(|location| {
            matches!(location, TokenLocation::Header { name, .. } if header.eq_ignore_ascii_case(name.as_bytes()))
        })
    }

    pub(super) fn extract_tokens(&self, request: &dyn Request) -> Vec<Token> {
        let mut tokens = Vec::new();
        for location in &self.locations {
            let token_without_header =
                |text: Option<String>| text.map(|text| Token { text, header: None });
            match location {
                // Every copy of the header is checked, because the host may read any of them.
                TokenLocation::Header { name, prefix } => {
                    tokens.extend(request.header_values(name).iter().filter_map(|value| {
                        let (start, text) = value.split_at_checked(prefix.len())?;
                        start.eq_ignore_ascii_case(prefix).then(|| Token {
                            text: text.trim().to_owned(),
                            header: Some(name.clone()),
                        })
                    }))
                }
                TokenLocation::Parameter(name) => tokens.extend(token_without_header(
                    request
                        .http()
                        .and_then(|http| Some(http.parameter(name)?.into_owned())),
                )),
                TokenLocation::Cookie(name) => {
                    tokens.extend(token_without_header(cookie_value(request, name)))
                }
            }
        }

        tokens
    }

    /// Checks that there is a token and that all tokens are valid.
    pub(super) async fn verify(
        &self,
        tokens: &[Token],
        audiences: Option<&[String]>,
        verified: &mut Verified,
    ) -> Result<(), TokenError> {
        // The claims of the last token are the ones that are forwarded.
        let mut last_verified = None;
        for token in tokens {
            let claims = self
                .verify_claims(&token.text, audiences.unwrap_or(&self.audiences))
                .await?;
            last_verified = Some((token, claims));
        }
        let (token, claims) = last_verified.ok_or(TokenError::Missing)?;

        let edits = &mut verified.edits;
        if !self.forward {
            edits
                .remove
                .extend(tokens.iter().filter_map(|token| token.header.clone()));
        }

        let mut set_header =
            |name: &String, value: String| edits.add.push((name.clone(), value, false));
        if let Some(name) = &self.payload_header {
            set_header(name, encoded_payload(&token.text).to_owned());
        }
        for (name, claim) in &self.claim_headers {
            if let Some(text) = claim_text(&claims, claim) {
                set_header(name, text);
            }
        }

        verified.claims.push(claims);
        Ok(())
    }

    /// Verifies a token's issuer, signature, validity period and audience, and returns its claims.
    async fn verify_claims(&self, token: &str, audiences: &[String]) -> Result<Json, TokenError> {
        // The issuer is compared first, so that a token of another provider causes no key download.
        let unverified = URL_SAFE_NO_PAD
            .decode(encoded_payload(token))
            .map_err(|_| TokenError::Malformed)?;
        let unverified: Json =
            serde_json::from_slice(&unverified).map_err(|_| TokenError::Malformed)?;
        if self
            .issuer
            .as_ref()
            .is_some_and(|issuer| unverified["iss"] != **issuer)
        {
            return Err(TokenError::Issuer);
        }

        // `jsonwebtoken` skips an optional claim that it cannot parse, so each claim that is
        // present is required.
        let mut required: Vec<_> = ["exp", "nbf"]
            .into_iter()
            .filter(|name| unverified.get(name).is_some())
            .collect();
        required.extend((!audiences.is_empty()).then_some("aud"));
        let configure_validation = |validation: &mut jsonwebtoken::Validation| {
            validation.set_required_spec_claims(&required);
            validation.set_audience(audiences);
            (validation.validate_aud, validation.validate_nbf) = (!audiences.is_empty(), true);
            validation.leeway = self.clock_skew_seconds;
        };

        let mut result = self
            .keys
            .get(false)
            .await
            .ok_or(TokenError::NoKeys)?
            .verify(token, configure_validation);
        if matches!(result, Err(VerifyError::UnknownKey))
            && matches!(self.keys, KeySource::Remote(_))
        {
            // The issuer may have rotated its keys.
            result = self
                .keys
                .get(true)
                .await
                .ok_or(TokenError::NoKeys)?
                .verify(token, configure_validation);
        }

        result.map_err(|error| match &error {
            VerifyError::UnknownKey => TokenError::Invalid,
            VerifyError::Invalid(error) => match error.kind() {
                ErrorKind::ExpiredSignature => TokenError::Expired,
                ErrorKind::ImmatureSignature => TokenError::Immature,
                ErrorKind::InvalidAudience => TokenError::Audience,
                ErrorKind::MissingRequiredClaim(name) if name == "aud" => TokenError::Audience,
                _ => TokenError::Invalid,
            },
        })
    }
}

/// Returns a claim as a string. A name with dots is either one claim, or a path into nested claims.
pub(crate) fn claim_text(claims: &Json, name: &str) -> Option<String> {
    let nested = || {
        name.split('.')
            .try_fold(claims, |value, key| value.get(key))
    };
    match claims.get(name).or_else(nested)? {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Returns the encoded payload of a token.
fn encoded_payload(token: &str) -> &str {
    token.split('.').nth(1).unwrap_or_default()
}
