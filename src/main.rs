//! The `russet` program: one binary under several names. Everything lives in the library.

fn main() -> std::process::ExitCode {
    russet_reactor::internal::enable_template_freeing();
    russet::cli::main()
}
