/** What distinguishes the data directory of a cluster node from an application's database. */

/** The subdirectory for a node's database when the data directory has other files or cannot be made private. */
export const privateDirectoryName = "everwrite-node";
/** The key of a node's format record, and the first word of its value. */
export const storeFormatKey = "\x01store";
export const storeFormatMagic = "everwrite-store";
