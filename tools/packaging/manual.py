#!/usr/bin/env python3
"""manual.py FOLDER < HELP: pages for man(1), from what `martlet --experimental-dump-help` prints."""
import json
import os
import sys


def text(words):
    """As troff takes it: what looks like a request, or an escape, is text."""
    words = (words or "").replace("\\", "\\e").replace("-", "\\-").replace("`", "")
    return "\n".join("\\&" + line if line[:1] in ".'" else line for line in words.split("\n"))


def name(argument):
    if argument["kind"] == "positional":
        return "\\fI%s\\fR" % text(argument["valueName"].upper())
    names = ["-" + n["name"] if n["kind"] == "short" or n["kind"] == "longWithSingleDash" else "--" + n["name"]
             for n in argument["names"]]
    value = "" if argument["kind"] == "flag" else " \\fI%s\\fR" % text(argument["valueName"].upper())
    return ", ".join("\\fB%s\\fR" % text(n) for n in names) + value


def arguments(command):
    return [a for a in command.get("arguments", []) if a.get("shouldDisplay", True)
            and a.get("valueName") not in ("help", "version")]


def synopsis(path, command):
    words = ["\\fB%s\\fR" % text(" ".join(path))]
    for argument in arguments(command):
        if argument["kind"] == "positional":
            word = name(argument) + (" ..." if argument["isRepeating"] else "")
            words.append("[%s]" % word if argument["isOptional"] else word)
    if any(a["kind"] != "positional" for a in arguments(command)):
        words.append("[\\fIOPTIONS\\fR]")
    return " ".join(words)


def body(path, command, heading):
    lines = ["%s %s" % (heading, text(" ".join(path)).upper() if heading == ".SH" else text(" ".join(path)))]
    lines += [synopsis(path, command), ".PP", text(command.get("abstract"))]
    if command.get("discussion"):
        lines += [".PP", text(command["discussion"])]
    for argument in arguments(command):
        about = argument.get("abstract") or ""
        if argument.get("defaultValue"):
            about += " (default: %s)" % argument["defaultValue"]
        lines += [".TP", name(argument), text(about) or "\\&"]
    return lines


def children(command):
    return [c for c in command.get("subcommands", []) if c["commandName"] != "help" and c.get("shouldDisplay", True)]


def page(path, command, more):
    title = "-".join(path)
    lines = ['.TH "%s" 1 "" "Martlet" "Martlet"' % text(title).upper(), ".SH NAME",
             "%s \\- %s" % (text(title), text(command.get("abstract"))), ".SH SYNOPSIS", synopsis(path, command)]
    lines += body(path, command, ".SH")
    for child in children(command):
        if more:
            lines += body(path + [child["commandName"]], child, ".SS")
    return title, lines


folder = sys.argv[1]
root = json.load(sys.stdin)["command"]
pages = [page(["martlet", c["commandName"]], c, True) for c in children(root)]
title, lines = page(["martlet"], root, False)
lines.append(".SH COMMANDS")
for child in children(root):
    lines += [".TP", "\\fBmartlet\\-%s\\fR(1)" % text(child["commandName"]), text(child.get("abstract"))]
lines += [".SH FILES", ".TP", "\\fI/etc/martlet/NAME.conf\\fR", "Names a cell: martlet\\-config(1).",
          ".TP", "\\fI/etc/default/martlet\\-master\\fR, \\fI/etc/default/martlet\\-chunkserver\\fR",
          "Options of the services.", ".SH SEE ALSO", "\\fI/usr/share/doc/martlet/README.md\\fR"]
for title, lines in pages + [(title, lines)]:
    with open(os.path.join(folder, title + ".1"), "w") as file:
        file.write("\n".join(lines) + "\n")
