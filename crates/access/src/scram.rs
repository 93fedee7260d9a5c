//! The client and server sides of SCRAM authentication (RFC 5802, RFC 7677).
//!
//! As in Kafka, names and passwords are used as raw bytes without SASLprep, and channel binding is not supported.
//!
//! Invariants:
//! - Malformed input results in an error and never in a panic.
//! - An unknown user goes through the same steps as a known one and receives responses of the same form, so clients
//!   cannot discover user names.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hmac::{Hmac, KeyInit as _, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::{AccessEdit, FoundRecord, Mechanism, ScramRecord, Secret, UserName};

/// The maximum number of PBKDF2 iterations that a client accepts from a server, so that a server cannot waste the
/// client's CPU time.
const ASKED_ITERATIONS_MAX: u32 = 1 << 20;
/// The maximum size of a SCRAM message. Legitimate messages are far smaller.
const MESSAGE_BYTES_MAX: usize = 4096;

impl ScramRecord {
    /// Derives the credential for a password. This takes milliseconds, so call it on a blocking thread.
    #[must_use]
    pub fn derive(mechanism: Mechanism, password: &Secret, salt: &[u8], iterations: u32) -> Self {
        let salted = salted_password(mechanism, password, salt, iterations);
        Self::from_salted(mechanism, &salted, salt, iterations)
    }

    /// Derives the credential from a salted password, which is what Kafka's admin clients send.
    #[must_use]
    pub fn from_salted(
        mechanism: Mechanism,
        salted: &Secret,
        salt: &[u8],
        iterations: u32,
    ) -> Self {
        let client_key = Zeroizing::new(hmac(mechanism, salted.expose(), b"Client Key"));
        Self {
            salt: salt.to_vec(),
            iterations,
            stored_key: hash(mechanism, &client_key),
            server_key: hmac(mechanism, salted.expose(), b"Server Key"),
        }
    }
}

/// Returns the edits that set a user's password for every SCRAM mechanism, because clients differ in which mechanisms
/// they support. The salts must be random. Hashing the password takes milliseconds.
#[must_use]
pub fn password_edits(
    user: &UserName,
    password: &Secret,
    salts: [[u8; 16]; Mechanism::ALL.len()],
) -> Vec<AccessEdit> {
    let each = Mechanism::ALL.into_iter().zip(salts);
    let set = |(mechanism, salt): (Mechanism, [u8; 16])| AccessEdit::SetPassword {
        user: user.clone(),
        mechanism,
        record: ScramRecord::derive(mechanism, password, &salt, ScramRecord::ITERATIONS_MIN),
    };
    each.map(set).collect()
}

/// Why SCRAM authentication failed. A server sends an unauthenticated client the same message for every variant. The
/// specific reason appears only in the server's log, or in the error that a client reports about the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// The message is not valid SCRAM.
    #[error("not a SCRAM message: {0}")]
    Malformed(&'static str),
    /// The client insists on channel binding.
    #[error("channel binding is not supported")]
    ChannelBinding,
    /// The message belongs to a different authentication exchange.
    #[error("the nonce or the header belongs to a different authentication exchange")]
    OtherLogin,
    /// The authorization identity differs from the authenticated user.
    #[error("the authorization identity differs from the authenticated user")]
    OtherUser,
    /// The user does not exist, or the password is wrong.
    #[error("user name or password is wrong")]
    WrongPassword,
    /// The server's iteration count is too low to protect the password, or unreasonably high.
    #[error("the server requested an unacceptable number of PBKDF2 iterations: {0}")]
    Iterations(u32),
    /// The server accepted the client without proving that it has the user's credential.
    #[error(
        "the server did not prove that it has this user's credential, so it may be an impostor"
    )]
    FalseServer,
}

/// The server's state after the client-first message.
pub struct ScramServer {
    mechanism: Mechanism,
    user: String,
    found: FoundRecord,
    /// The client's GS2 header, verbatim.
    header: String,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The combined nonce with the client's part repeated, which is the form that librdkafka before 2.6.1 sends. This
    /// form is as safe against replay as the standard form, because it also contains the server's part.
    doubled_nonce: String,
    /// The client-first and server-first messages, which both sides sign.
    transcript: String,
}

/// The result of a successful authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLogin {
    /// The user.
    pub user: UserName,
    /// The server-final message, with which the server proves its identity.
    pub server_final: Vec<u8>,
}

impl ScramServer {
    /// Parses the client-first message and returns the server-first message.
    ///
    /// `nonce` must be new for each exchange and contain at least 128 random bits as printable characters other than a
    /// comma.
    ///
    /// `find` looks up the user's credential. It can choose any mechanism for which the user has a credential, because
    /// the client-first message is the same for all mechanisms.
    ///
    /// # Errors
    /// The message is malformed or requests an unsupported feature.
    pub fn first(
        client_first: &[u8],
        nonce: &str,
        find: impl FnOnce(&str) -> (Mechanism, FoundRecord),
    ) -> Result<(Self, Vec<u8>), ScramError> {
        let text = message_text(client_first)?;
        let mut parts = text.splitn(3, ',');
        let (binding, authorization, bare) = match (parts.next(), parts.next(), parts.next()) {
            (Some(binding), Some(authorization), Some(bare)) => (binding, authorization, bare),
            _ => return Err(ScramError::Malformed("a part is missing")),
        };
        match binding {
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(ScramError::ChannelBinding),
            _ => return Err(ScramError::Malformed("it does not begin with 'n,'")),
        }
        let mut attributes = bare.split(',');
        let user = decoded_name(attribute(attributes.next(), "n=")?)?;
        let theirs = attribute(attributes.next(), "r=")?;
        if theirs.is_empty() {
            return Err(ScramError::Malformed("the nonce is empty"));
        }
        if !authorization.is_empty() && decoded_name(attribute(Some(authorization), "a=")?)? != user
        {
            return Err(ScramError::OtherUser);
        }
        let (mechanism, found) = find(&user);
        let nonce = format!("{theirs}{nonce}");
        let salt = BASE64_STANDARD.encode(&found.record.salt);
        let answer = format!("r={nonce},s={salt},i={}", found.record.iterations);
        let server = Self {
            mechanism,
            user,
            found,
            header: format!("{binding},{authorization},"),
            doubled_nonce: format!("{theirs}{nonce}"),
            nonce,
            transcript: format!("{bare},{answer}"),
        };
        Ok((server, answer.into_bytes()))
    }

    /// The mechanism that the client must use for its proof.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The user name that the client sent. It is not verified yet.
    #[must_use]
    pub fn claimed_user(&self) -> &str {
        &self.user
    }

    /// The credential against which the client's proof is verified. If authentication fails and the metadata has a
    /// newer credential for the user, the authentication can be retried.
    #[must_use]
    pub fn found(&self) -> &FoundRecord {
        &self.found
    }

    /// Checks the client's proof.
    ///
    /// # Errors
    /// The message is malformed, belongs to another exchange, or contains a wrong proof.
    pub fn last(&self, client_final: &[u8]) -> Result<VerifiedLogin, ScramError> {
        let text = message_text(client_final)?;
        let (unproven, proof) = text
            .rsplit_once(",p=")
            .ok_or(ScramError::Malformed("the proof is missing"))?;
        let mut attributes = unproven.split(',');
        let header = decoded(attribute(attributes.next(), "c=")?)?;
        let nonce = attribute(attributes.next(), "r=")?;
        let is_ours = nonce == self.nonce || nonce == self.doubled_nonce;
        if header != self.header.as_bytes() || !is_ours {
            return Err(ScramError::OtherLogin);
        }
        let mut key = decoded(proof)?;
        let record = &self.found.record;
        let transcript = format!("{},{unproven}", self.transcript);
        let signature = hmac(self.mechanism, &record.stored_key, transcript.as_bytes());
        if key.len() != signature.len() {
            return Err(ScramError::Malformed("the proof has the wrong length"));
        }
        xor(&mut key, &signature);
        let is_right: bool = hash(self.mechanism, &key).ct_eq(&record.stored_key).into();
        let signature = hmac(self.mechanism, &record.server_key, transcript.as_bytes());
        match UserName::new(self.user.as_str()) {
            Ok(user) if is_right && self.found.is_known => Ok(VerifiedLogin {
                user,
                server_final: format!("v={}", BASE64_STANDARD.encode(signature)).into_bytes(),
            }),
            _ => Err(ScramError::WrongPassword),
        }
    }
}

/// The client's state before the server-first message.
pub struct ScramClient {
    nonce: String,
    bare: String,
}

/// The client's state after it has sent its proof, while it waits for the server's signature.
pub struct ScramConfirmation {
    signature: Vec<u8>,
}

impl ScramClient {
    /// Starts an exchange. `nonce` must be new for each exchange and contain at least 128 random bits as printable
    /// characters other than a comma.
    #[must_use]
    pub fn new(user: &str, nonce: &str) -> Self {
        let name = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            nonce: nonce.to_owned(),
            bare: format!("n={name},r={nonce}"),
        }
    }

    /// The first message.
    #[must_use]
    pub fn first(&self) -> Vec<u8> {
        format!("n,,{}", self.bare).into_bytes()
    }

    /// Computes the client-final message, which contains the proof, for the negotiated mechanism. This takes
    /// milliseconds.
    ///
    /// # Errors
    /// The server's message is malformed, or its parameters are unsafe.
    pub fn answer(
        self,
        mechanism: Mechanism,
        server_first: &[u8],
        password: &Secret,
    ) -> Result<(Vec<u8>, ScramConfirmation), ScramError> {
        let text = message_text(server_first)?;
        let mut attributes = text.split(',');
        let nonce = attribute(attributes.next(), "r=")?;
        let salt = decoded(attribute(attributes.next(), "s=")?)?;
        let iterations = attribute(attributes.next(), "i=")?
            .parse()
            .map_err(|_| ScramError::Malformed("the iteration count is not a number"))?;
        if nonce.len() <= self.nonce.len() || !nonce.starts_with(&self.nonce) {
            return Err(ScramError::OtherLogin);
        }
        if !(ScramRecord::ITERATIONS_MIN..=ASKED_ITERATIONS_MAX).contains(&iterations) {
            return Err(ScramError::Iterations(iterations));
        }
        let salted = salted_password(mechanism, password, &salt, iterations);
        let mut proof = hmac(mechanism, salted.expose(), b"Client Key");
        let stored_key = hash(mechanism, &proof);
        let unproven = format!("c={},r={nonce}", BASE64_STANDARD.encode("n,,"));
        let transcript = format!("{},{text},{unproven}", self.bare);
        xor(
            &mut proof,
            &hmac(mechanism, &stored_key, transcript.as_bytes()),
        );
        let server_key = Zeroizing::new(hmac(mechanism, salted.expose(), b"Server Key"));
        let confirmation = ScramConfirmation {
            signature: hmac(mechanism, &server_key, transcript.as_bytes()),
        };
        let message = format!("{unproven},p={}", BASE64_STANDARD.encode(proof));
        Ok((message.into_bytes(), confirmation))
    }
}

impl ScramConfirmation {
    /// Verifies that the server has the user's credential.
    ///
    /// # Errors
    /// The server's signature is wrong, or the server rejected the authentication.
    pub fn finish(&self, server_final: &[u8]) -> Result<(), ScramError> {
        let text = message_text(server_final)?;
        if text.starts_with("e=") {
            return Err(ScramError::WrongPassword);
        }
        let signature = decoded(attribute(text.split(',').next(), "v=")?)?;
        let is_right: bool = signature.ct_eq(&self.signature).into();
        if is_right {
            Ok(())
        } else {
            Err(ScramError::FalseServer)
        }
    }
}

/// Verifies a plaintext password, as sent with SASL/PLAIN or HTTP Basic. This takes milliseconds whether or not the
/// user exists.
#[must_use]
pub fn check_plain(found: &FoundRecord, mechanism: Mechanism, password: &Secret) -> bool {
    let record = &found.record;
    let theirs = ScramRecord::derive(mechanism, password, &record.salt, record.iterations);
    let is_right: bool = theirs.stored_key.ct_eq(&record.stored_key).into();
    is_right && found.is_known
}

fn message_text(message: &[u8]) -> Result<&str, ScramError> {
    if message.len() > MESSAGE_BYTES_MAX {
        return Err(ScramError::Malformed("it is too long"));
    }
    std::str::from_utf8(message).map_err(|_| ScramError::Malformed("it is not UTF-8"))
}

fn attribute<'a>(part: Option<&'a str>, name: &str) -> Result<&'a str, ScramError> {
    part.and_then(|part| part.strip_prefix(name))
        .ok_or(ScramError::Malformed("an attribute is missing"))
}

fn decoded(text: &str) -> Result<Vec<u8>, ScramError> {
    BASE64_STANDARD
        .decode(text)
        .map_err(|_| ScramError::Malformed("it is not Base64"))
}

/// Decodes the escapes `=2C` and `=3D` in a user name to `,` and `=`.
fn decoded_name(name: &str) -> Result<String, ScramError> {
    let mut parts = name.split('=');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(ScramError::Malformed("the name contains an unescaped '='")),
        };
        decoded.push(character);
        decoded.push_str(rest);
    }
    Ok(decoded)
}

fn xor(bytes: &mut [u8], others: &[u8]) {
    for (byte, other) in bytes.iter_mut().zip(others) {
        *byte ^= other;
    }
}

fn salted_password(
    mechanism: Mechanism,
    password: &Secret,
    salt: &[u8],
    iterations: u32,
) -> Secret {
    let mut salted = vec![0; mechanism.key_bytes()];
    let pbkdf2 = match mechanism {
        Mechanism::ScramSha256 => pbkdf2::pbkdf2_hmac::<Sha256>,
        Mechanism::ScramSha512 => pbkdf2::pbkdf2_hmac::<Sha512>,
    };
    pbkdf2(password.expose(), salt, iterations, &mut salted);
    Secret::new(salted)
}

fn hash(mechanism: Mechanism, bytes: &[u8]) -> Vec<u8> {
    match mechanism {
        Mechanism::ScramSha256 => Sha256::digest(bytes).to_vec(),
        Mechanism::ScramSha512 => Sha512::digest(bytes).to_vec(),
    }
}

fn hmac(mechanism: Mechanism, key: &[u8], bytes: &[u8]) -> Vec<u8> {
    const ANY_KEY: &str = "HMAC takes keys of every length";
    match mechanism {
        Mechanism::ScramSha256 => {
            let mac = Hmac::<Sha256>::new_from_slice(key).expect(ANY_KEY);
            mac.chain_update(bytes).finalize().into_bytes().to_vec()
        }
        Mechanism::ScramSha512 => {
            let mac = Hmac::<Sha512>::new_from_slice(key).expect(ANY_KEY);
            mac.chain_update(bytes).finalize().into_bytes().to_vec()
        }
    }
}

#[cfg(test)]
mod tests;
