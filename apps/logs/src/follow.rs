//! The `tail` subcommand, which prints new lines in color.

use std::error::Error;
use std::io::{IsTerminal, stdout};

use apps_common::Connector;
use axum::http::HeaderValue;
use axum::http::header::AUTHORIZATION;
use chrono::{DateTime, SecondsFormat};
use futures_util::StreamExt;
use serde::Deserialize;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error as WebSocketError, Message};

use crate::line::{Labels, Time};
use crate::logql::DETECTED_LEVEL;
use crate::tenant;

#[derive(Deserialize)]
struct TailMessage {
    streams: Vec<Stream>,
}

#[derive(Deserialize)]
struct Stream {
    stream: Labels,
    values: Vec<(String, String)>,
}

/// Prints the latest lines that match a query, then follows new lines.
///
/// # Errors
/// Returns an error once the connection ends. Reconnecting could skip lines, because a tail resumes
/// from a timestamp, and lines do not arrive in timestamp order.
pub async fn follow(
    connector: &Connector,
    address: &str,
    query: &str,
    limit: usize,
    authorization: Option<HeaderValue>,
    tenant: Option<HeaderValue>,
) -> Result<(), Box<dyn Error>> {
    let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let url = format!("ws://{address}/loki/api/v1/tail?limit={limit}&query={query}");
    let mut request = url.into_client_request()?;
    let headers = request.headers_mut();
    if let Some(authorization) = authorization {
        headers.append(AUTHORIZATION, authorization);
    }
    if let Some(id) = tenant {
        headers.append(tenant::HEADER, id);
    }
    let mut socket = match client_async(request, connector.connect(address).await?).await {
        Err(WebSocketError::Http(response)) => {
            let reason = response.into_body().unwrap_or_default();
            return Err(String::from_utf8_lossy(&reason).into());
        }
        connected => connected?.0,
    };
    let reason = loop {
        match socket
            .next()
            .await
            .unwrap_or(Err(WebSocketError::ConnectionClosed))
        {
            Ok(Message::Text(json)) => {
                for (time, labels, text) in sorted(serde_json::from_str(&json)?) {
                    print(time, &labels, &text);
                }
            }
            Ok(Message::Close(Some(frame))) => break frame.reason.to_string(),
            Ok(_) => {}
            Err(error) => break error.to_string(),
        }
    };
    Err(format!("lost the connection to {address}: {reason}").into())
}

fn sorted(message: TailMessage) -> Vec<(Time, Labels, String)> {
    let lines = message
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
        println!("{time} {labels} {text}");
        return;
    }
    // The ANSI codes for red, yellow, gray and the default color.
    let color = match level {
        "emerg" | "alert" | "critical" | "error" | "fatal" => 31,
        "warn" => 33,
        "debug" | "trace" => 90,
        _ => 0,
    };
    println!("\x1b[90m{time}\x1b[36m {labels}\x1b[0;{color}m {text}\x1b[0m");
}
