//! Checks that mapped pages are readable, and returns an error instead of raising SIGBUS.
//!
//! The kernel raises SIGBUS when a page fault cannot read the page from the device. [`is_readable`]
//! loads one byte of each page through a function that consists of little more than that load. If
//! the load faults, the signal handler makes the function return false. A cached page therefore
//! costs one load and no system call.
//!
//! *Invariant:* the handler never changes a mapping. Replacing the page with zeros would let the
//! faulting code continue, but every holder of a view could then deliver those zeros. A fault
//! anywhere else is passed to the previous handler, which by default ends the process.

use std::ffi::{c_int, c_void};
use std::sync::OnceLock;

use crate::platform;

/// The smallest page size of the supported platforms.
const PAGE: usize = 4096;

/// The action for SIGBUS that was installed before this module's handler.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

/// Faults in every page of `bytes`. Returns false if a page cannot be read.
pub(crate) fn is_readable(bytes: &[u8]) -> bool {
    PREVIOUS.get_or_init(install_handler);
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        if !cpu::load(byte) {
            return false;
        }
        at += PAGE - std::ptr::from_ref(byte).addr() % PAGE;
    }
    true
}

/// Starts loading the beginning of `bytes` into the CPU cache. The hardware prefetcher loads the
/// rest while it is read. Never faults or blocks.
pub(crate) fn prefetch(bytes: &[u8]) {
    const CACHE_LINE: usize = 64;
    let first = &bytes[..bytes.len().min(PAGE)];
    first.iter().step_by(CACHE_LINE).for_each(cpu::prefetch);
    bytes.last().into_iter().for_each(cpu::prefetch);
}

/// Installs [`on_bus_error`] and returns the previous action.
fn install_handler() -> libc::sigaction {
    #[expect(unsafe_code, reason = "std cannot install signal handlers")]
    // SAFETY: all zeroes is a valid `sigaction`, and the handler has the signature that SA_SIGINFO
    // requires. The call fails only for an invalid signal or pointer.
    unsafe {
        let (mut action, mut previous): (libc::sigaction, _) = std::mem::zeroed();
        action.sa_sigaction = on_bus_error as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        libc::sigaction(libc::SIGBUS, &action, &mut previous);
        previous
    }
}

#[expect(unsafe_code, reason = "a signal handler receives raw pointers")]
unsafe extern "C" fn on_bus_error(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    const MESSAGE: &[u8] = b"failed to read a mapped file: a page became unreadable while it was \
                             in use; check the disk\n";
    // SAFETY: the kernel passes valid pointers, and all calls are async-signal-safe. The previous
    // handler is called with the signature that its flags declare.
    unsafe {
        // A signal that was sent by a process has no positive code.
        if (*info).si_code > 0 && cpu::fail_load(context.cast()) {
            return;
        }
        if platform::UNREADABLE_PAGE_CODES.contains(&(*info).si_code) {
            libc::write(libc::STDERR_FILENO, MESSAGE.as_ptr().cast(), MESSAGE.len());
        }
        let is_handler = |action: &&libc::sigaction| {
            ![libc::SIG_DFL, libc::SIG_IGN].contains(&action.sa_sigaction)
        };
        match PREVIOUS.get().filter(is_handler) {
            Some(action) if action.sa_flags & libc::SA_SIGINFO != 0 => {
                type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);
                std::mem::transmute::<usize, Handler>(action.sa_sigaction)(signal, info, context);
            }
            Some(action) => {
                std::mem::transmute::<usize, extern "C" fn(c_int)>(action.sa_sigaction)(signal);
            }
            None => {
                libc::signal(signal, libc::SIG_DFL);
                libc::raise(signal);
            }
        }
    }
}

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
#[expect(unsafe_code, reason = "the handler must know the address of the faulting instruction")]
mod cpu {
    use std::arch::{asm, naked_asm};

    /// Loads `byte` and returns true. The load must be the first instruction.
    // SAFETY: the code follows the C calling convention, and only reads through the reference.
    #[unsafe(naked)]
    pub(super) extern "C" fn load(byte: &u8) -> bool {
        #[cfg(target_arch = "x86_64")]
        naked_asm!("movzx eax, byte ptr [rdi]", "mov eax, 1", "ret");
        #[cfg(target_arch = "aarch64")]
        naked_asm!("ldrb w0, [x0]", "mov w0, #1", "ret");
    }

    extern "C" fn load_failed() -> bool {
        false
    }

    /// Makes an interrupted [`load`] return false. Returns false if other code was interrupted.
    ///
    /// # Safety
    /// `context` must be the context that the kernel passed to the running handler.
    pub(super) unsafe fn fail_load(context: *mut libc::ucontext_t) -> bool {
        // SAFETY: the caller guarantees that `context` is valid, and only this handler uses it.
        let counter = unsafe { &mut *crate::platform::program_counter(context) };
        let is_load = *counter == load as *const () as usize;
        if is_load {
            // `load` has not changed the stack or any register yet, so this acts as a tail call.
            *counter = load_failed as *const () as usize;
        }
        is_load
    }

    pub(super) fn prefetch(byte: &u8) {
        // SAFETY: a prefetch instruction has no visible effect and cannot fault.
        unsafe {
            #[cfg(target_arch = "x86_64")]
            asm!("prefetcht0 [{}]", in(reg) byte, options(nostack, preserves_flags, readonly));
            #[cfg(target_arch = "aarch64")]
            asm!("prfm pldl1keep, [{}]", in(reg) byte, options(nostack, preserves_flags, readonly));
        }
    }
}

/// On other CPUs, a Linux system call loads the byte, which is slower but raises no signal.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
mod cpu {
    pub(super) fn load(byte: &u8) -> bool {
        let mut copy = 0_u8;
        let to = libc::iovec { iov_base: (&raw mut copy).cast(), iov_len: 1 };
        let from = libc::iovec { iov_base: std::ptr::from_ref(byte).cast_mut().cast(), iov_len: 1 };
        #[expect(unsafe_code, reason = "std has no wrapper for process_vm_readv")]
        // SAFETY: each vector describes one live byte, and only `copy` is written.
        let read = unsafe { libc::process_vm_readv(libc::getpid(), &to, 1, &from, 1, 0) };
        read == 1 || std::io::Error::last_os_error().raw_os_error() != Some(libc::EFAULT)
    }

    pub(super) fn fail_load(_context: *mut libc::ucontext_t) -> bool {
        false
    }

    pub(super) fn prefetch(_byte: &u8) {}
}
