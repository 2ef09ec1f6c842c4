// What ends a call that lasts: the death of its caller, and nothing that its caller survives.

import Glibc
import Mount
import Platform
import Testing

@Suite struct CallerTests {
    private func bit(_ signal: Int32) -> UInt64 { 1 << UInt64(signal - 1) }

    @Test("A process and its children with the same program are one command (K65)")
    func commands() throws {
        let output = try #require(popen("echo $$; sh -c 'echo $$; kill -STOP $$'; :", "r"))
        defer { pclose(output) }
        var line = [CChar](repeating: 0, count: 32)
        let shells = (0..<2).compactMap { _ in fgets(&line, 32, output).map { _ in atoi(line) } }
        defer { for shell in shells.dropFirst() { kill(shell, SIGKILL) } }
        let found = (shells + [getpid()]).compactMap { ProcessStatus(of: $0)?.command }
        #expect(found.count == 3 && found[0] == found[1] && found[0] != found[2])
    }

    @Test("A handled, ignored, blocked or harmless signal kills nobody")
    func survived() {
        for change in [\CallerSignals.handled, \.ignored, \.blocked] {
            var signals = CallerSignals()
            signals.pending = bit(SIGALRM) | bit(SIGTERM) | bit(SIGQUIT)
            #expect(signals.areDeadly)
            signals[keyPath: change] = signals.pending
            #expect(!signals.areDeadly)
        }
        for signal in [SIGCHLD, SIGCONT, SIGURG, SIGWINCH, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU] {
            var signals = CallerSignals()
            signals.pending = bit(signal)
            #expect(!signals.areDeadly && !signals.areHandled)
        }
    }

    @Test("SIGKILL is deadly whatever else is said, and also to a traced process")
    func killed() {
        var signals = CallerSignals()
        signals.pending = bit(SIGKILL) | bit(SIGALRM)
        signals.handled = .max
        signals.blocked = .max
        signals.isTraced = true
        #expect(signals.areDeadly)
        signals.pending = bit(SIGTRAP)
        signals.handled = 0
        signals.blocked = 0
        #expect(!signals.areDeadly)
    }

    @Test("Only a signal whose handler runs next ends a wait for a lock")
    func handled() {
        var signals = CallerSignals()
        signals.handled = bit(SIGALRM)
        signals.pending = bit(SIGUSR1)
        #expect(!signals.areHandled)
        signals.pending = bit(SIGALRM)
        #expect(signals.areHandled)
        signals.blocked = bit(SIGALRM)
        #expect(!signals.areHandled)
    }

    @Test("/proc/TID/status is read as the kernel writes it")
    func status() throws {
        let text = """
            Name:\tpostgres: SigPnd:\t1
            Pid:\t12
            TracerPid:\t0
            SigQ:\t0/95962
            SigPnd:\t0000000000000100
            ShdPnd:\t0000000000002000
            SigBlk:\t0000000000000001
            SigIgn:\t0000000000000002
            SigCgt:\t0000000180014a07
            CapInh:\t0000000000000000
            """
        let signals = try #require(CallerSignals(status: text))
        #expect(signals.pending == bit(SIGKILL) | bit(SIGALRM))
        #expect(signals.blocked == 1 && signals.ignored == 2 && signals.handled == 0x1_8001_4a07)
        #expect(!signals.isTraced && signals.areDeadly)
        #expect(CallerSignals(status: "Name:\tx\n") == nil)
        var own = [UInt8](repeating: 0, count: 1 << 16)
        let file = try #require(fopen("/proc/self/status", "re"))
        defer { fclose(file) }
        let count = fread(&own, 1, own.count, file)
        let alive = CallerSignals(status: String(decoding: own[..<count], as: UTF8.self))
        #expect(try #require(alive).areDeadly == false)
    }
}
