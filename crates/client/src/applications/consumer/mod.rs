//! The consumer types: push, stream, lite pull, pop and pull.

mod admin_requests;
mod assignment;
mod boundary;
mod commit;
mod deliver;
mod listener;
mod lite_pull;
mod local_offsets;
pub(crate) mod member;
pub(crate) mod observer;
mod ordered_queue;
mod orderly;
mod panic_guard;
mod pop;
mod processed_retries;
pub mod progress;
mod pull;
mod push;
mod queue_loop;
pub mod reaction;
mod requests;
mod send_back;
mod stream;

pub use boundary::Boundary;
pub use listener::{ConsumeStatus, Delivery, MessageListener};
pub use lite_pull::LitePullConsumer;
pub use observer::GroupObserver;
pub use pop::{PopConsumer, PopOptions, Popped};
pub use pull::{PullConsumer, PullOptions, PullResult, PullStatus};
pub use push::PushConsumer;
pub(crate) use requests::{PullRequest, PullResponse};
pub use stream::{MessageStream, Received};
