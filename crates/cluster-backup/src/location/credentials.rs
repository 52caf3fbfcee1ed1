//! Keys from the files of AWS, which a helper can renew while a job runs. `object_store` would read them only once.

use super::settings::{self, KEY_ID, SECRET, TOKEN, Values};
use crate::config::BackupConfig;
use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

const READ_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Renewed {
    config: BackupConfig,
    last: Mutex<(Instant, Arc<AwsCredential>)>,
}

impl Renewed {
    /// `None`: the peer has a role instead of keys.
    pub(super) fn of(config: &BackupConfig, values: &Values) -> Option<Self> {
        Some(Self { config: config.clone(), last: Mutex::new((Instant::now(), keys(values)?)) })
    }
}

#[async_trait]
impl CredentialProvider for Renewed {
    type Credential = AwsCredential;

    /// This runs on the thread of the job. While a file is being replaced, the last keys count.
    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut last = self.last.lock();
        if last.0.elapsed() >= READ_EVERY {
            let read = settings::collect(&self.config, settings::variables()).ok().as_ref().and_then(keys);
            *last = (Instant::now(), read.unwrap_or_else(|| Arc::clone(&last.1)));
        }
        Ok(Arc::clone(&last.1))
    }
}

fn keys(values: &Values) -> Option<Arc<AwsCredential>> {
    let key_id = values.get(KEY_ID)?.clone();
    Some(Arc::new(AwsCredential { key_id, secret_key: values.get(SECRET)?.clone(), token: values.get(TOKEN).cloned() }))
}
