//! The commands `get`, `cat` and `ls`.

use super::options::path;
use super::unpack::{check_target, save};
use super::{Context, show_all};
use crate::cli::{Encoding, Get, Source};
use crate::failure::{Doing, Failure};
use crate::format::{Progress, human, json};
use cluster_cli::terminal::harmless;
use futures::TryStreamExt;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::runtime::Handle;
use tokio_util::io::StreamReader;

pub(super) async fn ls(context: &Context, args: Source) -> Result<(), Failure> {
    show_all(context.client.ls(&path(&args.path)?).await?, context.encoding).await
}

pub(super) async fn cat(context: &Context, args: Source) -> Result<(), Failure> {
    let mut pieces = context.client.cat(&path(&args.path)?).await.map_err(Failure::Download)?;
    while let Some(piece) = pieces.try_next().await.map_err(Failure::Download)? {
        match io::stdout().write_all(&piece).and_then(|()| io::stdout().flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                return Err(Failure::Shown(cluster_cli::pipe::ENDED_BY_PIPE));
            }
            written => written.doing("writing to standard output")?,
        }
    }
    Ok(())
}

pub(super) async fn get(context: &Context, args: Get) -> Result<(), Failure> {
    let (path, doing) = (path(&args.source.path)?, "saving the download");
    let target = target(if args.typed == args.source.path { &path } else { &args.typed }, args.output)?;
    let shown = target.display().to_string();
    let failed = |error: io::Error| Failure::local(doing, format!("{shown}: {error}"));
    check_target(&target, args.force).map_err(failed)?;
    let (pieces, interrupt) = futures::stream::abortable(context.client.tar(&path).await?);
    let progress = Progress::without_end();
    let tar = progress.watch(Blocking(Handle::current(), StreamReader::new(pieces.map_err(io::Error::other))));
    let mut saving = tokio::task::spawn_blocking(move || save(tar, &target, args.force));
    let measuring = async {
        progress.learn_total(declared_bytes(context, &path)).await;
        std::future::pending().await
    };
    // A download that has ended counts. An interrupted one removes its files.
    let saved = tokio::select! {
        biased;
        saved = &mut saving => saved,
        Ok(()) = tokio::signal::ctrl_c() => {
            interrupt.abort();
            saving.await
        }
        never = measuring => never,
    };
    progress.done();
    let size = saved.doing(doing)?.map_err(failed)?;
    match context.encoding {
        Encoding::Json => print!("{}", json(&serde_json::json!({ "path": shown, "size": size }))),
        _ => println!("saved {} ({})", harmless(&shown), human::bytes(size)),
    }
    Ok(())
}

/// About the size of a download.
async fn declared_bytes(context: &Context, path: &str) -> Option<u64> {
    let entries = context.client.ls(path).await.ok()?;
    entries.try_fold(0_u64, |sum, entry| std::future::ready(Ok(sum.saturating_add(entry.size)))).await.ok()
}

/// Where to save. The peer's response has no influence on that.
fn target(path: &str, output: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    match output.unwrap_or_default() {
        output if output.as_os_str() == "-" => Err(Failure::local("reading --output", "use `cat` to print a file")),
        output if output.file_name().is_none() || output.to_string_lossy().ends_with('/') => Ok(output.join(name)),
        output => Ok(output),
    }
}

/// Lets another thread read, while the main thread drives the runtime.
struct Blocking<R>(Handle, R);

impl<R: AsyncRead + Unpin> Read for Blocking<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.block_on(self.1.read(buffer))
    }
}
