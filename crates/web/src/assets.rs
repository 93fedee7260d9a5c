//! Static files that are compiled into the binary, compressed once, and cached by browsers indefinitely.
//!
//! They are served under `/assets/HASH/`, where the hash covers all files. Each build therefore has its own
//! URLs, and a page never mixes files from two builds. Modules import each other by relative paths, and
//! `/assets/` in an HTML page is rewritten to a relative URL that includes the hash. A page therefore also works
//! behind a proxy that serves it under a path prefix.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use floe_env::{OpenMode, Vfs};
use http_body_util::{BodyExt as _, Full};
use hyper::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, VARY,
};
use hyper::{Response, StatusCode};

use crate::Document;
use crate::answer::{Body, POLICY};

const ROOT: &str = "/assets/";
const FOR_EVER: &str = "public, max-age=31536000, immutable";
const NEVER: &str = "no-store";

/// What every page shares.
const SHARED: [(&str, &[u8]); 4] = [
    ("base.css", include_bytes!("../assets/base.css")),
    ("ui.js", include_bytes!("../assets/ui.js")),
    (
        "vendor/preact.mjs",
        include_bytes!("../assets/vendor/preact.mjs"),
    ),
    ("vendor/htm.mjs", include_bytes!("../assets/vendor/htm.mjs")),
];

/// Embeds the named files from the `assets` folder next to the calling crate's `Cargo.toml`, for [`Assets::new`].
#[macro_export]
macro_rules! assets {
    ($($name:literal),* $(,)?) => {
        &[$((
            $name,
            include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/assets/", $name)) as &'static [u8],
        )),*]
    };
}

/// Files by name, such as `index.html`.
#[derive(Debug, Default)]
pub struct Assets {
    files: BTreeMap<&'static str, Bytes>,
    /// Directories that override the embedded files during development, so that an edit shows after a reload.
    edited: Vec<PathBuf>,
    /// Replaces the default content security policy of the pages.
    policy: Option<HeaderValue>,
    packed: OnceLock<PackedAssets>,
}

#[derive(Debug)]
struct PackedAssets {
    hash: String,
    files: BTreeMap<&'static str, PackedFile>,
}

#[derive(Debug)]
struct PackedFile {
    plain: Bytes,
    gzip: Bytes,
}

impl Assets {
    /// Combines the caller's files, `own`, with the files that this crate provides for all pages. Debug builds prefer
    /// files from the colon-separated directories in `FLOE_ASSETS`.
    #[must_use]
    pub fn new(own: &[(&'static str, &'static [u8])]) -> Self {
        let files = SHARED.iter().chain(own);
        let files = files.map(|(name, bytes)| (*name, Bytes::from_static(bytes)));
        let edited = std::env::var_os("FLOE_ASSETS").filter(|_| cfg!(debug_assertions));
        Self {
            files: files.collect(),
            edited: edited.iter().flat_map(std::env::split_paths).collect(),
            policy: None,
            packed: OnceLock::new(),
        }
    }

    /// Adds a file that is generated at startup.
    #[must_use]
    pub fn with(mut self, name: &'static str, bytes: impl Into<Bytes>) -> Self {
        self.files.insert(name, bytes.into());
        self
    }

    /// Lets the pages import scripts from a second port, and connect to it. The policy names no host, because a server
    /// on a wildcard address has many.
    #[must_use]
    pub fn trusting_port(mut self, port: u16) -> Self {
        let policy = POLICY
            .replace("script-src", &format!("script-src *:{port}"))
            .replace("connect-src", &format!("connect-src *:{port}"));

        self.policy = HeaderValue::try_from(policy).ok();
        self
    }

    /// Serves an HTML page for a request to `path`. The page must not be cached, because it contains the hashed URLs
    /// of the other files.
    pub(crate) fn page(&self, name: &str, path: &str, vfs: &dyn Vfs) -> Response<Body> {
        let Some((bytes, _)) = self.content(name, false, vfs) else {
            return missing();
        };
        let folder = format!("{}{ROOT}{}/", relative_root(path), self.packed().hash);
        let text = String::from_utf8_lossy(&bytes).replace(ROOT, &folder);

        let mut response = respond(name, text.into(), false, NEVER);
        if let Some(policy) = &self.policy {
            response
                .headers_mut()
                .insert(CONTENT_SECURITY_POLICY, policy.clone());
        }
        response
    }

    /// Serves a file under `/assets/`. Returns `None` for any other path.
    pub(crate) fn file(
        &self,
        path: &str,
        takes_gzip: bool,
        vfs: &dyn Vfs,
    ) -> Option<Response<Body>> {
        let (hash, name) = path.strip_prefix(ROOT)?.split_once('/')?;
        if hash != self.packed().hash {
            return Some(missing());
        }
        let kept = if self.edited.is_empty() {
            FOR_EVER
        } else {
            NEVER
        };
        Some(match self.content(name, takes_gzip, vfs) {
            Some((body, is_gzip)) => respond(name, body, is_gzip, kept),
            None => missing(),
        })
    }

    /// Returns a file's content, and whether that content is compressed.
    fn content(&self, name: &str, takes_gzip: bool, vfs: &dyn Vfs) -> Option<(Bytes, bool)> {
        // Serve only known file names, which prevents path traversal.
        let file = self.packed().files.get(name)?;
        let mut edited = self.edited.iter();
        let edited = edited.find_map(|folder| read(vfs, &folder.join(name)).ok());
        Some(match edited {
            Some(bytes) => (bytes.into(), false),
            None if takes_gzip => (file.gzip.clone(), true),
            None => (file.plain.clone(), false),
        })
    }

    /// Hashes and compresses the files on first use, because most nodes never serve a browser.
    fn packed(&self) -> &PackedAssets {
        self.packed.get_or_init(|| {
            let mut sum = 0;
            for (name, bytes) in &self.files {
                sum = crc32c::crc32c_append(crc32c::crc32c_append(sum, name.as_bytes()), bytes);
            }
            let hash = format!("{sum:08x}");
            let pack = |(name, bytes): (&&'static str, &Bytes)| {
                let plain = bytes.clone();
                let gzip = compressed(&plain);
                (*name, PackedFile { plain, gzip })
            };
            let files = self.files.iter().map(pack).collect();
            PackedAssets { hash, files }
        })
    }
}

fn missing() -> Response<Body> {
    let error = "no such file; reload the page";
    Document::error(StatusCode::NOT_FOUND, "not_found", error).into_response()
}

fn respond(name: &str, body: Bytes, is_gzip: bool, kept: &'static str) -> Response<Body> {
    let mut response = Response::new(Full::new(body).boxed_unsync());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(type_of(name)));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(kept));
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    if is_gzip {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// The URL of the server's root, relative to a page at `path` and without a final slash.
fn relative_root(path: &str) -> String {
    let depth = path.matches('/').count().saturating_sub(1);
    format!(".{}", "/..".repeat(depth))
}

fn compressed(bytes: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    written.expect("writing to memory does not fail").into()
}

fn type_of(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        Some("webp") => "image/webp",
        _ => "application/octet-stream",
    }
}

fn read(vfs: &dyn Vfs, path: &Path) -> io::Result<Vec<u8>> {
    let file = vfs.open(path, OpenMode::READ)?;
    let length = usize::try_from(file.len_bytes()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_reaches_the_root_from_any_depth() {
        for (path, root) in [
            ("/", "."),
            ("/topics", "."),
            ("/topics/", "./.."),
            ("/topics/a%2Fb", "./.."),
            ("/a/b/c", "./../.."),
        ] {
            assert_eq!(relative_root(path), root, "{path}");
        }
    }
}
