# shellcheck shell=bash
# Process control for scripts/cluster with Bash 3.2, ps and Perl, all of which macOS includes.
# processes-linux.sh has the same functions.

# Perl would warn about a locale that is not installed.
export PERL_BADLANG=0

# Sets $process_state to the letter for the state of process $1. Fails if there is no such process.
read_process_state() {
  process_state=$(ps -o state= -p "$1" 2>/dev/null) || return 1
  process_state=${process_state:0:1}
}

# Whether $2 is an argument of process $1. Depending on the locale, ps replaces characters outside ASCII.
has_argument() {
  perl -e '
    my ($command, $argument) = @ARGV;
    my $pattern = join ".+", map { quotemeta } split /[^ -~]+/, $argument;
    exit(" $command " !~ / $pattern /);
  ' -- "$(ps -ww -o args= -p "$1")" "$2"
}

children_of() { ps -A -o pid= -o ppid= | awk -v parent="$1" '$2 == parent { print $1 }'; }

# Whether process $1 has released its files. The flag l marks a zombie that still has threads.
has_exited() {
  local flags
  flags=$(ps -o stat= -p "$1" 2>/dev/null) || return 0
  [[ $flags == Z* && $flags != *l* ]]
}

# Replaces the shell with a command that has its own session, and only the three standard descriptors.
exec_detached() {
  exec perl -MPOSIX -e '
    opendir my $descriptors, "/dev/fd" or die "/dev/fd: $!\n";
    POSIX::close($_) for grep { $_ > 2 } readdir $descriptors;
    setsid;
    exec { $ARGV[0] } @ARGV or die "$ARGV[0]: $!\n";
  ' -- "$@"
}

# Copies stdin to stdout for at most $1 seconds.
copy_within() { perl -e '$SIG{ALRM} = sub { exit 1 }; alarm shift; print while <STDIN>' "$1"; }

# Locks the file that is open as stdin until the caller closes it. Waits at most $1 seconds.
lock_within() { perl -MFcntl=:flock -e '$SIG{ALRM} = sub { exit 1 }; alarm shift; exit !flock STDIN, LOCK_EX' "$1"; }

# Whether the path $1 names the file that is open as stdin.
is_stdin() { perl -e 'exit(join(",", (stat STDIN)[0, 1]) ne join(",", (stat shift)[0, 1]))' -- "$1"; }

# Prints the absolute path of the directory $1 without links and dots. The directory need not exist.
canonical_dir() {
  perl -MCwd=abs_path -e '
    my $given = shift;
    my $path = $given =~ m{^/} ? "" : abs_path(".");
    for my $name (grep { $_ ne "" && $_ ne "." } split m{/}, $given) {
      $path =~ s{/$}{};
      if ($name eq "..") { $path =~ s{/[^/]*$}{} } else { $path .= "/$name" }
      $path = abs_path($path) // $path if -l $path;
    }
    print $path || "/";
  ' -- "$1"
}
