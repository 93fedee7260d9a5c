//! Logging in by SCRAM (RFC 5802, RFC 7677): the record that a server keeps of a password, and both ends of
//! the exchange.
//!
//! Invariant: no I/O, clock or randomness; whatever bytes arrive make an error. A name that does not exist
//! takes the same steps as one that does and gets answers of the same form. Names and passwords are bytes
//! as in Kafka, without SASLprep, and there is no channel binding.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hmac::{Hmac, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::{AccessEdit, FoundRecord, Mechanism, ScramRecord, Secret, UserName};

/// What a server may ask of a client: more would only keep it busy.
const ASKED_ITERATIONS_MAX: u32 = 1 << 20;
/// Size limit of a SCRAM message: no real login needs more.
const MESSAGE_BYTES_MAX: usize = 4096;

impl ScramRecord {
    /// The record of a password. It takes milliseconds: run it beside the event loop.
    #[must_use]
    pub fn derive(mechanism: Mechanism, password: &Secret, salt: &[u8], iterations: u32) -> Self {
        let salted = salted_password(mechanism, password, salt, iterations);
        Self::from_salted(mechanism, &salted, salt, iterations)
    }

    /// The record of a password that was salted elsewhere, as Kafka's clients do.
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

/// Gives a user a password, for every way to log in: clients differ in which one they know. The salts are random.
/// It takes milliseconds.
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

/// Why a login failed. Strangers get one text for all of them; these are for the log, and for clients about
/// their server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// The message is not one of SCRAM's.
    #[error("not a SCRAM message: {0}")]
    Malformed(&'static str),
    /// The client insists on channel binding.
    #[error("channel binding is not offered")]
    ChannelBinding,
    /// The answer belongs to another login.
    #[error("the nonce or the header is that of another login")]
    OtherLogin,
    /// The client wants to act for another user.
    #[error("the login is for another user than the one whose password it proves")]
    OtherUser,
    /// There is no such user, or the password is another.
    #[error("user name or password is wrong")]
    WrongPassword,
    /// A server asks for so few rounds that the answer would give the password away, or for too many.
    #[error("the server asks for {0} rounds of PBKDF2")]
    Iterations(u32),
    /// A server lets the client in without knowing the password.
    #[error("the server did not prove that it knows this user: it may be a false one")]
    FalseServer,
}

/// The server's end after the client's first message.
pub struct ScramServer {
    mechanism: Mechanism,
    user: String,
    found: FoundRecord,
    /// What the client said about channel binding, word for word.
    header: String,
    /// The client's part and the server's.
    nonce: String,
    /// The nonce with the client's part twice, as librdkafka before 2.6.1 sends it. It is just as fresh.
    doubled_nonce: String,
    /// Both first messages, as they are signed.
    spoken: String,
}

/// Who logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLogin {
    /// The user.
    pub user: UserName,
    /// The last message, by which the server proves itself.
    pub server_final: Vec<u8>,
}

impl ScramServer {
    /// Reads the client's first message and answers it. `nonce` is new for each login: at least 128
    /// random bits in printable characters without a comma. The message is the same for all mechanisms, so
    /// that `find` may choose one that the user has.
    ///
    /// # Errors
    /// The message is none, or wants what is not offered.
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
            spoken: format!("{bare},{answer}"),
        };
        Ok((server, answer.into_bytes()))
    }

    /// How the client is to prove its password.
    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Whom the client calls itself, not yet proven.
    #[must_use]
    pub fn claimed_user(&self) -> &str {
        &self.user
    }

    /// What the proof is checked against: if there is a newer one, a failed login may be tried again.
    #[must_use]
    pub fn found(&self) -> &FoundRecord {
        &self.found
    }

    /// Checks the client's proof.
    ///
    /// # Errors
    /// The message is none, belongs to another login or proves nothing.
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
        let spoken = format!("{},{unproven}", self.spoken);
        let signature = hmac(self.mechanism, &record.stored_key, spoken.as_bytes());
        if key.len() != signature.len() {
            return Err(ScramError::Malformed("the proof has another length"));
        }
        xor(&mut key, &signature);
        let is_right: bool = hash(self.mechanism, &key).ct_eq(&record.stored_key).into();
        let signature = hmac(self.mechanism, &record.server_key, spoken.as_bytes());
        match UserName::new(self.user.as_str()) {
            Ok(user) if is_right && self.found.is_known => Ok(VerifiedLogin {
                user,
                server_final: format!("v={}", BASE64_STANDARD.encode(signature)).into_bytes(),
            }),
            _ => Err(ScramError::WrongPassword),
        }
    }
}

/// The client's end before the server's first answer.
pub struct ScramClient {
    nonce: String,
    bare: String,
}

/// The client's end after its proof: it waits for that of the server.
pub struct ScramConfirmation {
    signature: Vec<u8>,
}

impl ScramClient {
    /// Begins a login. `nonce` is new for each: at least 128 random bits in printable characters without a
    /// comma.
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

    /// Answers the server's first message with the proof. The mechanism is the one that both agreed on. It
    /// takes milliseconds.
    ///
    /// # Errors
    /// The message is none, or would give the password away.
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
            .map_err(|_| ScramError::Malformed("the iterations are no number"))?;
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
        let spoken = format!("{},{text},{unproven}", self.bare);
        xor(&mut proof, &hmac(mechanism, &stored_key, spoken.as_bytes()));
        let server_key = Zeroizing::new(hmac(mechanism, salted.expose(), b"Server Key"));
        let confirmation = ScramConfirmation {
            signature: hmac(mechanism, &server_key, spoken.as_bytes()),
        };
        let message = format!("{unproven},p={}", BASE64_STANDARD.encode(proof));
        Ok((message.into_bytes(), confirmation))
    }
}

impl ScramConfirmation {
    /// Checks that the server knows the password's record.
    ///
    /// # Errors
    /// It does not, or refuses the login.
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

/// Whether `password` is the one of the record, for logins that send it. It takes milliseconds, whether
/// there is such a user or not.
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

/// A name as it was before `,` and `=` were written as `=2C` and `=3D`.
fn decoded_name(name: &str) -> Result<String, ScramError> {
    let mut parts = name.split('=');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(ScramError::Malformed("the name has a '=' alone")),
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
