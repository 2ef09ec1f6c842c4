// Random messages of publications, descriptions and the keys that use them.

import Base
import Wire

extension Samples {
    private mutating func condition() -> NameCondition {
        [.any, .absent, .unchanged(name(), changed: time())][random.below(3)]
    }

    mutating func publicationChanges() -> [Change] {
        let publication = Publication(
            parent: name(),
            directories: list {
                NewDirectory(
                    name: $0.bytes(), mode: $0.number(), value: $0.flag() ? $0.bytes() : nil)
            }, user: number(), group: number(), umask: number(), name: bytes(),
            condition: condition(), attribute: bytes(), value: bytes(), size: number(),
            modified: time(), freezes: flag(), staged: NamePlace(parent: name(), name: bytes()),
            remover: flag() ? remover() : nil, keepsReplaced: flag())
        let end = FileEnd(inode: name(), end: number() >> 1, truncation: number(), modified: time())
        var request = Publishing(
            publication, file: flag() ? end : nil,
            numbers: list { SetNumber(set: $0.name(), number: $0.name()) })
        (request.holders, request.stagedHolders) = (list { $0.name() }, list { $0.name() })
        var removal = Removal(
            NamePlace(parent: name(), name: bytes()), if: condition(), by: remover(),
            keepsDeleted: flag())
        (removal.holders, removal.sparesKeys) = (list { $0.name() }, flag())
        let owner = ClientKey.Owner(user: number(), group: number(), umask: flag() ? 0o22 : 0o77)
        let account = ClientKey.Account(user: number(), groups: [number(), number()])
        return [
            .publish(request), .remove(removal), .volume(.cloneContent(end, into: name())),
            .operate(.allow(ClientKey(id: number(), name: "ann", owner: owner, account: account))),
            .operate(
                .allow(ClientKey(id: number(), name: "app", squashesRoot: flag(), owner: owner))),
        ]
    }

    mutating func describeQuery() -> SessionCall {
        .describe(
            DescribeRequest(
                directory: name(), names: list { $0.bytes() }, attribute: bytes(),
                scope: DescribeRequest.Scope.allCases[random.below(3)]))
    }

    mutating func publicationReplies() -> [MetadataReply] {
        let found = Description(
            attributes: attributes(), value: flag() ? bytes() : nil, contentVersion: flag() ? 1 : 0)
        let reply = DescribeReply(
            items: [nil, found], isComplete: flag(), layout: flag() ? layout() : nil)
        return [
            .outcome(.unmet), .described(reply), .fenced(number(), .outcome(.done)),
            .fenced(number(), .permitted([], .outcome(.done))),
        ]
    }
}
