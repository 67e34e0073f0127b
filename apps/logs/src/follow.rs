//! The `tail` subcommand, which prints new lines in color.

use std::error::Error;
use std::io::{self, IsTerminal, stdout};
use std::time::Duration;

use apps_common::Connector;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, StatusCode};
use chrono::{DateTime, SecondsFormat};
use futures_util::StreamExt;
use serde::Deserialize;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Error as HttpError;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::line::{Labels, Time};
use crate::logql::DETECTED_LEVEL;
use crate::params::LIMIT_MAX;
use crate::tenant;

/// The backoff between connection attempts.
const BACKOFF: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct TailMessage {
    streams: Vec<Stream>,
}

#[derive(Deserialize)]
struct Stream {
    stream: Labels,
    values: Vec<(String, String)>,
}

/// Prints the latest lines that match a query, then follows new lines. Fails over to the next
/// replica if the connection is lost.
///
/// # Errors
/// Returns an error if the first connection attempt fails, or if the missed lines exceed the size
/// limit of a result.
pub async fn follow(
    connector: &Connector,
    addresses: &[String],
    query: &str,
    limit: usize,
    login: Option<HeaderValue>,
    tenant: Option<HeaderValue>,
) -> Result<(), Box<dyn Error>> {
    let (mut start, mut limit) = (0, limit);
    let mut was_connected = false;
    for address in addresses.iter().cycle() {
        let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let url = format!("ws://{address}/loki/api/v1/tail?limit={limit}&query={query}");
        let url = if start > 0 {
            format!("{url}&start={start}")
        } else {
            url
        };
        let mut request = url.into_client_request()?;
        let login = login.clone().map(|login| (AUTHORIZATION, login));
        request.headers_mut().extend(login);
        let tenant = tenant.clone().map(|id| (tenant::HEADER, id));
        request.headers_mut().extend(tenant);
        let connect = async {
            let stream = connector.connect(address).await;
            client_async(request, stream.map_err(io::Error::other)?).await
        };
        let mut socket = match connect.await {
            Ok((socket, _)) => socket,
            Err(HttpError::Http(answer))
                if !was_connected || answer.status() == StatusCode::BAD_REQUEST =>
            {
                let reason = answer.into_body().unwrap_or_default();
                return Err(String::from_utf8_lossy(&reason).into());
            }
            Err(error) if !was_connected => return Err(error.into()),
            Err(_) => {
                tokio::time::sleep(BACKOFF).await;
                continue;
            }
        };
        was_connected = true;
        while let Some(Ok(message)) = socket.next().await {
            let news = message
                .to_text()
                .ok()
                .and_then(|text| serde_json::from_str::<TailMessage>(text).ok());
            for (time, labels, text) in news.into_iter().flat_map(sorted) {
                print(time, &labels, &text);
                start = start.max(time + 1);
            }
        }
        // After reconnecting, print the lines that arrived in the meantime.
        limit = LIMIT_MAX;
    }
    Ok(())
}

fn sorted(news: TailMessage) -> Vec<(Time, Labels, String)> {
    let lines = news
        .streams
        .into_iter()
        .flat_map(|Stream { stream, values }| {
            let line = move |(time, text): (String, String)| {
                Some((time.parse().ok()?, stream.clone(), text))
            };
            values.into_iter().filter_map(line)
        });
    let mut lines: Vec<_> = lines.collect();
    lines.sort_by_key(|(time, ..)| *time);
    lines
}

fn print(time: Time, labels: &Labels, text: &str) {
    let time = DateTime::from_timestamp_nanos(time as i64);
    let time = time.to_rfc3339_opts(SecondsFormat::Millis, true);
    let level = labels.get(DETECTED_LEVEL).unwrap_or_default();
    let labels = labels.filter(|name| name != DETECTED_LEVEL);
    if !stdout().is_terminal() {
        return println!("{time} {labels} {text}");
    }
    let colour = match level {
        "emerg" | "alert" | "critical" | "error" | "fatal" => 31,
        "warn" => 33,
        "debug" | "trace" => 90,
        _ => 0,
    };
    println!("\x1b[90m{time}\x1b[36m {labels}\x1b[0;{colour}m {text}\x1b[0m");
}
