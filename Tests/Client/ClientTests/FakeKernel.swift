// Records the notifications that a client sends to its kernel.

import Base
import ClientKernel
import Synchronization

final class FakeKernel: KernelNotifier {
    enum Notice: Equatable {
        case attributes
        case pages(InodeID)
        case size(UInt64)
    }
    let pageSize: Int = 4_096
    private let notices = Mutex<[Notice]>([])

    /// The files whose pages were dropped.
    var dropped: [InodeID] {
        notices.withLock { $0.compactMap { if case .pages(let inode) = $0 { inode } else { nil } } }
    }
    func take() -> [Notice] { notices.withLock { exchange(&$0, with: []) } }

    func dropAttributes(of inode: InodeID) { notices.withLock { $0.append(.attributes) } }
    func dropPages(of inode: InodeID, extendingTo size: UInt64) {
        notices.withLock { $0.append(.pages(inode)) }
        if size > 0 { extend(inode, to: size) }
    }
    func drop(_ inode: InodeID, from offset: UInt64, count: UInt64) {
        notices.withLock { $0.append(.pages(inode)) }
    }
    func fill(_ inode: InodeID, at offset: UInt64, _ bytes: UnsafeRawBufferPointer) {}
    func isWaitingForPage(of inode: InodeID) -> Bool { false }
    func shrink(_ inode: InodeID, to size: UInt64) -> Bool { false }
    func extend(_ inode: InodeID, to size: UInt64) { notices.withLock { $0.append(.size(size)) } }
}
