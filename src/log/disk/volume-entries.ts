/**
 * Names of files and folders that file systems, file servers and file managers create on their own. These hold neither
 * tailrace data nor user data, so a folder that contains nothing else counts as empty.
 * @module
 */

/** Compared without regard to case: Windows and macOS shares may change the case of names. */
const names = new Set(
  [
    // File systems: ext4, XFS after a repair, UFS, quotas, encryption, SELinux, Lustre and GlusterFS.
    ["lost+found", ".sujournal", ".journal", "quota.user", "quota.group", "aquota.user", "aquota.group"],
    [".fscrypt", ".autorelabel", ".lustre", ".glusterfs", ".trashcan"],
    // Snapshots: NetApp and cloud file services, snapper, CephFS and UFS, ZFS, Synology, QNAP.
    [".snapshot", ".snapshots", "~snapshot", ".snap", ".zfs", "#snapshot", "@Recently-Snapshot"],
    // macOS, and Netatalk (a file server for macOS clients).
    [".DS_Store", ".Trashes", ".fseventsd", ".Spotlight-V100", ".DocumentRevisions-V100", ".TemporaryItems"],
    [".VolumeIcon.icns", ".apdisk", ".localized", ".metadata_never_index", ".com.apple.timemachine.donotpresent"],
    [".com.apple.timemachine.supported", ".PKInstallSandboxManager", ".PKInstallSandboxManager-SystemSoftware"],
    [".AppleDouble", ".AppleDB", ".AppleDesktop", "Network Trash Folder", "Temporary Items", "Icon\r"],
    // Windows, and Azure's temporary disks.
    ["System Volume Information", "$RECYCLE.BIN", "RECYCLER", "RECYCLED", "Thumbs.db", "ehthumbs.db", "desktop.ini"],
    ["DATALOSS_WARNING_README.txt"],
    // Linux desktops, and NAS devices.
    [".Trash", ".directory", ".hidden", ".xdg-volume-info", "@eaDir", "#recycle", "@Recycle", "@__thumb", ".@__thumb"],
    // Placeholders that keep an empty folder in a repository.
    [".gitkeep", ".keep", ".gitignore"],
  ].flatMap((group) => group.map((name) => name.toLowerCase())),
);

/**
 * Per-user trash folders, macOS metadata files, deleted files that NFS and FUSE keep while they are open, and chkdsk
 * output.
 */
const patterns = [/^\.trash-\d+$/i, /^\._/, /^\.nfs[0-9a-f]+$/i, /^\.fuse_hidden/, /^found\.\d{3}$/i];

/** Whether a folder entry was created by the file system or a file manager rather than by a user. */
export function isVolumeEntry(name: string): boolean {
  return names.has(name.toLowerCase()) || patterns.some((pattern) => pattern.test(name));
}
