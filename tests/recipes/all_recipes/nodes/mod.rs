//! The nodes that recipes find and create: their parents, their chroot and their data.

mod compressed;
mod existing_nodes;
mod missing_chroot;
mod restored;
mod without_containers;
