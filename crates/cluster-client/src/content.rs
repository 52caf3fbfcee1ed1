//! Reads pinned content. A path is `/ipfs/<cid>/<name>…`, and its CID must be in the pinset.

use crate::calls::escape_path;
use crate::client::{Ask, Client, api_error, deadline_of, until, whole};
use crate::error::ClientError;
use crate::stream::{Values, values_of};
use bytes::Bytes;
use cluster_types::Cid;
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use http::header::CONTENT_DISPOSITION;
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DirectoryEntry {
    /// Its name. It can contain any character.
    pub name: String,
    /// Its CID.
    pub cid: Cid,
    /// `file`, `directory`, `symlink` or `data`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The bytes of a file. For other kinds, the bytes of all their blocks.
    pub size: u64,
}

impl Client {
    /// Returns the bytes of a file.
    ///
    /// # Errors
    /// See [`ClientError`]. If the download fails later, the error is its last item.
    pub async fn cat(&self, path: &str) -> Result<Values<Bytes>, ClientError> {
        self.download(format!("/content{}", escape_path(path))).await
    }

    /// Returns a file or a directory as a tar file.
    ///
    /// # Errors
    /// As [`cat`](Self::cat).
    pub async fn tar(&self, path: &str) -> Result<Values<Bytes>, ClientError> {
        self.download(format!("/content{}?format=tar", escape_path(path))).await
    }

    /// Lists a directory. A file is listed as its only entry.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn ls(&self, path: &str) -> Result<Values<DirectoryEntry>, ClientError> {
        let response = self.send_whole(&Ask::get(format!("/ls{}", escape_path(path)))).await?;
        values_of(response).await.map_err(explain_missing_route)
    }

    async fn download(&self, target: String) -> Result<Values<Bytes>, ClientError> {
        let response = self.send_whole(&Ask::get(target)).await?;
        if response.status() != StatusCode::OK {
            return Err(explain_missing_route(api_error(response.status(), &whole(response).await?)));
        }
        // The login page of a reverse proxy must not pass for the content.
        if !response.headers().contains_key(CONTENT_DISPOSITION) {
            return Err(ClientError::Answer("it is not a download: check that the host is a peer's REST API".into()));
        }
        let deadline = deadline_of(&response);
        let pieces = stream::try_unfold(response.into_body().into_data_stream(), move |mut body| async move {
            let piece = until(deadline, body.try_next()).await?.map_err(|error| {
                ClientError::Transport(format!("the download is incomplete: {error} (retry, or see the peer's log)"))
            })?;
            Ok(piece.map(|piece| (piece, body)))
        });
        Ok(pieces.boxed())
    }
}

fn explain_missing_route(error: ClientError) -> ClientError {
    match error {
        ClientError::Api { code: 404, message } if message == "not found" => {
            let message = "this peer does not serve content: it runs an earlier version, or Go IPFS Cluster".into();
            ClientError::Api { code: 404, message }
        }
        other => other,
    }
}
