// The recovery records of the losses that one sync reports. A process can die between a sync and
// its reply, and the successor must then repeat the error (K33). The sync therefore takes the
// records along with the error, so that no other call can remove them.

/// Used by one thread. `FileSystem.confirm` must follow the reply.
package final class SyncReport {
    package var records: [RecoveryLog.Entry] = []

    package init() {}
}
