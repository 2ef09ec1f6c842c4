// The remark of an event: what was changed, and by whom. From log format 4 on.
//
// The encoding of events is released, so the remark follows the name after a zero byte.

extension CellEvent {
    package var remark: String {
        String(decoding: name.utf8.drop { $0 != 0 }.dropFirst(), as: UTF8.self)
    }

    package var withoutRemark: CellEvent {
        var event = self
        event.name = String(decoding: name.utf8.prefix { $0 != 0 }, as: UTF8.self)
        return event
    }

    package static func name(_ name: String, remarks: [String]) -> String {
        remarks.isEmpty ? name : name + "\0" + remarks.joined(separator: ", ")
    }
}

extension Volume {
    /// The settings that differ from `old`. These texts are replicated state and must not change.
    package func settings(changedFrom old: Volume) -> [String] {
        zip(old.settingTexts, settingTexts).filter { !$0.value.utf8.elementsEqual($1.value.utf8) }
            .map { "\($0.option) \($0.value) to \($1.value)" }
    }

    private var settingTexts: [(option: String, value: String)] {
        func limit(_ value: UInt64) -> String { value == .max ? "none" : "\(value)" }
        let kept = schedule.kept
        let texts: [(String, String?)] = [
            ("size", limit(settings.quota.bytes)), ("files", limit(settings.quota.files)),
            ("goal", settings.goal?.description),
            ("keep-deleted", settings.keepDeletedSeconds.map { "\($0)s" }),
            ("snapshot-dir", settings.snapshotDirectory.map { String(name: $0) }),
            ("hourly", "\(kept.hourly)"), ("daily", "\(kept.daily)"), ("weekly", "\(kept.weekly)"),
            ("monthly", "\(kept.monthly)"), ("max-age", "\(schedule.maxAgeSeconds)s"),
            ("lock", "\(lockSeconds)s"), ("nested", schedulesNested ? "yes" : "no"),
            ("metadata", supplement.metadataLimit.map(limit)),
            ("code", storage.code.map { $0?.description ?? "none" }),
            ("cold-after", storage.coldAfterSeconds.map { "\($0)s" }),
            ("media", storage.media.map(Medium.text)),
            ("cold-media", storage.coldMedia.map(Medium.text)),
        ]
        return texts.map { ($0, $1 ?? "inherit") }
    }
}
