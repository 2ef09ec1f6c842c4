// The settings of a bucket: what a PUT accepts, and what a GET then returns.

import Base
import S3Protocol
import Testing

private let (block, controls) = ("PublicAccessBlockConfiguration", "OwnershipControls")
private let enforced = "<Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>"

private func parse(_ setting: BucketSetting, _ root: String, _ content: String) throws
    -> SettingValues
{
    try SettingValues(setting, document: "<\(root)>\(content)</\(root)>".bytes)
}

@Suite struct SettingTests {
    @Test("A GET returns what a PUT has accepted (G21)")
    func readBack() throws {
        let cases: [(BucketSetting, String, String)] = [
            (.publicAccessBlock, block, "<BlockPublicPolicy>true</BlockPublicPolicy>"),
            (.publicAccessBlock, block, "<IgnorePublicAcls>false</IgnorePublicAcls>"),
            (.ownershipControls, controls, enforced),
            (.versioning, "VersioningConfiguration", "<Status>Suspended</Status>"),
            (.versioning, "VersioningConfiguration", "<MfaDelete>Disabled</MfaDelete>"),
            (.accelerate, "AccelerateConfiguration", "<Status>Suspended</Status>"),
            (.requestPayment, "RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>"),
            (.logging, "BucketLoggingStatus", ""), (.notification, "NotificationConfiguration", ""),
        ]
        for (setting, root, content) in cases {
            let stored = try parse(setting, root, content).stored(for: "b".bytes)
            let found = stored.flatMap { SettingValues(setting, stored: $0, of: "b".bytes) }
            let response = try found?.response ?? setting.initialResponse()
            let isShown = content.isEmpty || response.body.firstRange(of: content.bytes) != nil
            #expect(isShown, "\(content)")
        }
        let absence = refusal { _ = try BucketSetting.publicAccessBlock.initialResponse() }
        #expect(absence == .noSuchAccessBlock)
    }

    @Test("Only a public access block holds for a bucket of another name (G16)")
    func names() throws {
        func renamed(_ values: SettingValues) -> SettingValues? {
            SettingValues(values.setting, stored: values.stored(for: "b".bytes) ?? [], of: [0x63])
        }
        let owner = try parse(.ownershipControls, controls, enforced)
        #expect(owner.enforcesOwner)
        #expect(renamed(owner) == nil)
        for flag in PublicAccessBlock.allCases {
            let name = flag.rawValue
            let found = renamed(try parse(.publicAccessBlock, block, "<\(name)>TRUE</\(name)>"))
            let flags = PublicAccessBlock.allCases.filter { found?.has($0) == true }
            #expect(flags == [flag])
        }
    }

    @Test("A value that would not be enforced, or could be misread, is refused (G3)")
    func refusals() {
        let acls = "<BlockPublicAcls>true</BlockPublicAcls>"
        let features: [(BucketSetting, String, String)] = [
            (.versioning, "VersioningConfiguration", "<Status>Enabled</Status>"),
            (.versioning, "VersioningConfiguration", "<MfaDelete>Enabled</MfaDelete>"),
            (.requestPayment, "RequestPaymentConfiguration", "<Payer>Requester</Payer>"),
            (.notification, "NotificationConfiguration", "<EventBridgeConfiguration/>"),
            (.encryption, "ServerSideEncryptionConfiguration", ""),
        ]
        for (setting, root, content) in features {
            #expect(refusal { _ = try parse(setting, root, content) } == .notImplemented, "\(root)")
        }
        let blocks = [
            acls + acls, "true", "<BlockAll>true</BlockAll>", "<BlockPublicAcls/>",
            acls.replacing("true", with: "yes"), acls.replacing("true", with: "true<a/>"),
        ]
        for content in blocks {
            let code = refusal { _ = try parse(.publicAccessBlock, block, content) }
            #expect(code == .malformedXML, "\(content)")
        }
        for content in ["", "<Rule/>", enforced + enforced] {
            let code = refusal { _ = try parse(.ownershipControls, controls, content) }
            #expect(code == .malformedXML, "\(content)")
        }
    }
}
