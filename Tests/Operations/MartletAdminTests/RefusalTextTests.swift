// The names of servers in refusals.

import Base
import Testing
import VolumeTools
import Wire

@Test("A refusal names an older chunk server, or keeps the number of an unknown one")
func olderServerName() {
    let servers = [1, 2].map(SampleCell().server)
    #expect(Refusal(.olderServer, 202).text(naming: servers).hasPrefix("chunk server server-2 "))
    #expect(Refusal(.olderServer, 202).text(naming: nil).hasPrefix("chunk server 202 "))
    #expect(Refusal(.olderClient, 202).text(naming: servers).hasPrefix("client 202 "))
}
