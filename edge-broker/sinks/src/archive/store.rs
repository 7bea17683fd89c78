//! The storage back end of an archive, which offers the same operations for a bucket and a folder.

use std::sync::Arc;

use edge_site::TopicPartition;
use uplink::{Label, Meter};

use super::config::ArchiveConfig;
use super::folder::Folder;
use super::name::{Day, FileName, Name, day_folder, file_prefix, site_folder};
use super::s3::Bucket;
use super::target::{Listing, Target};
use crate::schedule::Fault;
use crate::sort::sort;

/// A bucket or a folder. It runs one operation at a time.
pub(crate) struct Store(Box<dyn Target>);

/// An object found in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    pub file: FileName,
    pub day: Day,
    pub bytes: u64,
}

impl Listed {
    pub fn name(&self, topic: &str, site: &str) -> Name {
        Name {
            topic: topic.to_owned(),
            site: site.to_owned(),
            day: self.day,
            file: self.file,
            latest_ms: self.day.last_ms(),
        }
    }
}

impl std::ops::Deref for Store {
    type Target = dyn Target;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Store {
    pub fn new(config: &ArchiveConfig, label: &Label, meter: &Arc<Meter>) -> Store {
        Store(match config.is_folder {
            true => Box::new(Folder::new(&config.archive, label)),
            false => Box::new(Bucket::new(config, label, meter)),
        })
    }

    /// Returns the sorted names of the subfolders of `folder`. That path must be `""` or end with a
    /// slash.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let Listing { mut folders, .. } = self.0.list(folder, "").await?;
        sort(&mut folders);
        Ok(folders)
    }

    /// The days for which a site has objects of a topic, in ascending order.
    pub async fn days(&self, topic: &str, site: &str) -> Result<Vec<Day>, Fault> {
        let folders = self.folders(&site_folder(topic, site)).await?;
        Ok(folders.iter().filter_map(|it| Day::of_folder(it)).collect())
    }

    /// Lists a day's objects for one partition or for all, sorted by partition and offset.
    pub async fn objects(
        &self,
        (topic, site, day): (&str, &str, Day),
        tp: Option<TopicPartition>,
    ) -> Result<Vec<Listed>, Fault> {
        let (folder, prefix) = (day_folder(topic, site, day), tp.map(file_prefix));
        let listing = self.0.list(&folder, prefix.as_deref().unwrap_or(""));
        let files = listing.await?.files.into_iter();
        let mut objects = Vec::from_iter(files.map(|(file, bytes)| Listed { file, day, bytes }));
        sort(&mut objects);
        Ok(objects)
    }
}
