//! The released paths of `cluster_repl`.

use cluster_repl::{Address, Screen, Session, SessionArgs, Way, answer, cli};

items!(cluster_repl => Address, Connector, DialerOf, Env, Screen, Session, SessionArgs, Way, answer, cli, client_of,
    contents, history_file, main, run, shell);
items!(cluster_repl::answer => Answer, CARD, Cell, Rows, Sink, Wants, essence);
items!(cluster_repl::cli => complete, ctl, exit, help, man, offers, table);
items!(cluster_repl::cli::complete => Level, answer, commands, levels, levels_of_named, levels_with_values, line,
    script);
items!(cluster_repl::cli::ctl => DialerOf, app, connect, output, run_command);
items!(cluster_repl::cli::ctl::output => Failure, Output);
items!(cluster_repl::cli::exit => Failure, done, failed, finish, print, print_error);
items!(cluster_repl::cli::help => aligned, app, commands, group, leaf, options);
items!(cluster_repl::cli::man => page, page_of_named);
items!(cluster_repl::cli::offers => print);
items!(cluster_repl::cli::table => App, Command, Done, Flag, Kind, Parsed, Run, Stop, Values, apply_env, no_topic,
    parse_flags, printed);

fields!(Address => multiaddress, https, credentials);
methods!(Screen => stdout, memory);
methods!(Session => new, run, set_arguments);
fields!(SessionArgs => client, address, connector, screen, asks, clock);
variants!(Way => Interactive, Script);
fields!(answer::Answer => rows, text, json);
variants!(answer::Cell => Empty, Text, Cid, Peer, Peers, Id, Time, Bytes, Number, State);
methods!(answer::Cell => error, time, order, plain);
fields!(answer::Rows => columns, rows, n_shared);
methods!(answer::Rows => new, one, card);
trait_methods!(answer::Sink => wants, take, idle, wants_progress, show_progress, note);
fields!(answer::Wants => text, json, cards);
variants!(cli::ctl::output::Failure => Line, Call, Gone);
methods!(cli::ctl::output::Output => new, to, raw, finish);
fields!(cli::exit::Failure => line, code);
methods!(cli::exit::Failure => with_code);
fields!(cli::table::App => name, usage, version, description, flags, commands, needs_command);
methods!(cli::table::App => parse, globals);
fields!(cli::table::Command => name, usage, args_usage, description, flags, commands, hidden);
fields!(cli::table::Done => stdout, stderr, code);
fields!(cli::table::Flag => names, usage, kind, env, hidden);
methods!(cli::table::Flag => bool, int, duration, list, env, hidden, name);
variants!(cli::table::Kind => Bool, String, Int, Duration, List);
variants!(cli::table::Parsed => Done, Run);
fields!(cli::table::Run => path, globals, flags, args);
variants!(cli::table::Stop => Help, Usage, TwoForms);
methods!(cli::table::Values => defaults, declare, is_set, bool, string, int, duration, list, put, put_bool, set);
