//! Ends a program quietly when the reader of its output has gone, for example `head` after its last line, and with an
//! error when its output cannot be written.

use std::io::Write;

/// The exit code that a shell reports for a program that `SIGPIPE` has ended: 128 plus the number of the signal.
pub const ENDED_BY_PIPE: u8 = 141;

/// After this call, printing to a reader that has gone ends the program quietly, instead of with a panic. The signal
/// itself stays ignored, because it would also end programs that write to a connection which the other side has closed.
/// If printing fails for another reason, such as a full disk, the program ends with that error and exit code 1.
pub fn end_without_readers() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map_or("", String::as_str);
        // This is the text of `print!` in the standard library. If it ever changes, the panic is reported like any
        // other.
        if text.starts_with("failed printing to std") {
            if text.contains("Broken pipe") {
                std::process::exit(ENDED_BY_PIPE.into());
            }
            let _nothing_more_can_be_said = writeln!(std::io::stderr(), "{text}");
            std::process::exit(1);
        }
        usual(panic);
    }));
}
