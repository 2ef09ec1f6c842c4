// The identity service of CSI, and the registration at the kubelet.

import Logging
import MartletKit
import SwiftProtobuf

extension Routes {
    mutating func addIdentity(name: String, isReady: @escaping @Sendable () -> Bool) {
        let service = "csi.v1.Identity"
        add(service, "GetPluginInfo") { (_: CSIEmpty) in
            CSIPluginInfo.with { ($0.name, $0.vendorVersion) = (name, Version.release) }
        }
        add(service, "GetPluginCapabilities") { (_: CSIEmpty) in
            let (controllerService, onlineExpansion): (Int32, Int32) = (1, 1)
            var all = CSICapabilities(controllerService)
            all.capabilities.append(.with { $0.volumeExpansion.type = onlineExpansion })
            return all
        }
        add(service, "Probe") { (_: CSIEmpty) in
            CSIProbeResponse.with { $0.ready.value = isReady() }
        }
    }

    mutating func addRegistration(name: String, endpoint: String) {
        let service = "pluginregistration.Registration"
        add(service, "GetInfo") { (_: CSIEmpty) in
            KubeletPluginInfo.with {
                ($0.type, $0.name, $0.endpoint) = ("CSIPlugin", name, endpoint)
                $0.supportedVersions = ["1.0.0"]
            }
        }
        add(service, "NotifyRegistrationStatus") { (status: KubeletRegistrationStatus) in
            let log = Logger(label: "csi")
            if status.pluginRegistered {
                log.info("the kubelet has registered \(name)")
            } else {
                log.error("the kubelet has refused \(name), and will try again: \(status.error)")
            }
            return CSIEmpty()
        }
    }
}

extension CSICapabilities {
    init(_ features: Int32...) {
        self.init()
        capabilities = features.map { type in .with { $0.feature.type = type } }
    }
}
