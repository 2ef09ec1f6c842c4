// The content types of the files that a mount has written. The table is fixed, so that all
// gateways agree.

enum ContentType {
    private static let extensions = [
        "text/html": "html htm", "text/css": "css", "text/javascript": "js mjs",
        "text/plain": "txt log", "text/csv": "csv", "text/markdown": "md", "text/vtt": "vtt",
        "text/calendar": "ics", "application/json": "json map", "application/xml": "xml",
        "application/yaml": "yaml yml", "application/manifest+json": "webmanifest",
        "application/pdf": "pdf", "application/wasm": "wasm", "application/zip": "zip",
        "application/gzip": "gz tgz", "application/x-tar": "tar", "application/zstd": "zst",
        "application/epub+zip": "epub", "application/rss+xml": "rss",
        "application/atom+xml": "atom", "application/vnd.apple.mpegurl": "m3u8",
        "application/dash+xml": "mpd", "image/png": "png", "image/jpeg": "jpg jpeg",
        "image/gif": "gif", "image/webp": "webp", "image/avif": "avif", "image/heic": "heic",
        "image/svg+xml": "svg", "image/tiff": "tif tiff", "image/bmp": "bmp",
        "image/vnd.microsoft.icon": "ico", "audio/mpeg": "mp3", "audio/mp4": "m4a",
        "audio/ogg": "ogg oga opus", "audio/flac": "flac", "audio/wav": "wav", "audio/aac": "aac",
        "video/mp4": "mp4 m4v", "video/webm": "webm", "video/ogg": "ogv", "video/quicktime": "mov",
        "video/matroska": "mkv", "video/mp2t": "ts", "font/woff": "woff", "font/woff2": "woff2",
        "font/ttf": "ttf", "font/otf": "otf",
    ]
    private static let types = Dictionary(
        uniqueKeysWithValues: extensions.flatMap { type, list in
            list.items(separatedBy: " ").map { ($0, type) }
        })

    static func implied(by key: [UInt8]) -> String? {
        key.lastIndex(of: UInt8(ascii: ".")).flatMap {
            types[String(utf8: key[($0 + 1)...]).lowercased()]
        }
    }
}
