//! `multibase`: converts bytes to text and back. Kubo's command line leaves this to the daemon.

use super::blocks::data_of;
use super::{Refused, as_raw, first_part};
use crate::options;
use crate::request::{Answer, ProxyRequest};
use cluster_http::server::RequestBody;
use futures::{StreamExt, stream};
use multibase::Base;

/// The most bytes that are converted. The time for bases such as 58 grows with the square of this number.
const BYTES_MAX: usize = 16 << 10;

pub(super) async fn convert(command: &str, request: &ProxyRequest, body: RequestBody) -> Result<Answer, Refused> {
    let base = match request.value("b") {
        "" => Base::Base64Url,
        name => {
            options::base(name).ok_or_else(|| Refused::failed(format!("unsupported multibase encoding: {name}")))?
        }
    };
    let data = data_of(first_part(request, body, "file").await?, BYTES_MAX).await;
    let data = data.map_err(|_| Refused::failed(format!("the input must be a file of at most {BYTES_MAX} bytes")))?;
    let (decodes, encodes) = (command != "multibase/encode", command != "multibase/decode");
    let work = tokio::task::spawn_blocking(move || {
        let bytes = if decodes { decoded(&data)? } else { data.to_vec() };
        Ok(if encodes { multibase::encode(base, bytes).into_bytes() } else { bytes })
    });
    let result: Result<_, String> = work.await.map_err(|error| Refused::failed(error.to_string()))?;
    as_raw(request, stream::iter([result.map(Into::into)]).boxed(), "text/plain").await
}

fn decoded(text: &[u8]) -> Result<Vec<u8>, String> {
    let read = multibase::decode(String::from_utf8_lossy(text).trim_end_matches(['\r', '\n']));
    read.map(|(_, bytes)| bytes).map_err(|error| format!("failed to decode multibase: {error}"))
}
