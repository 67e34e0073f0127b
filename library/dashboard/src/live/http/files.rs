//! The files of the front end, which are embedded in the binary.

use axum::Router;
use axum::http::header;
use axum::routing::get;

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../web/", $name)))),*]
    };
}

pub const INDEX: &str = include_str!("../../../web/index.html");

/// The name and the contents of each file in `web`.
const FILES: &[(&str, &str)] = embed![
    "LICENSE-htm",
    "LICENSE-preact",
    "LICENSE-uplot",
    "base.css",
    "changes.js",
    "format.js",
    "health.js",
    "history.js",
    "icon.svg",
    "index.html",
    "live.js",
    "logs.js",
    "longlist.js",
    "main.js",
    "page.js",
    "parts.css",
    "plots.js",
    "preact.js",
    "replicas.js",
    "ring.js",
    "shared.js",
    "timeline.js",
    "tryit.js",
    "uplot.css",
    "uplot.js",
    "verdict.js",
    "words.js",
];

pub fn routes() -> Router {
    let mut routes = Router::new();
    for &(name, contents) in FILES {
        let response = ([(header::CONTENT_TYPE, content_type(name))], contents);
        routes = routes.route(&format!("/{name}"), get(response));
    }
    routes
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_embedded() {
        let web = concat!(env!("CARGO_MANIFEST_DIR"), "/web");
        for entry in std::fs::read_dir(web).expect("directory should exist") {
            let name = entry.expect("directory should be readable").file_name();
            let is_embedded = FILES.iter().any(|(file, _)| name == *file);
            assert!(is_embedded, "add {name:?} to FILES");
        }
    }
}
